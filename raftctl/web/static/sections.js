// The sections of the page. Each is a function of the data from board.py and of what the reader has opened.

const TONES = { ok: "good", degraded: "warning", critical: "bad", info: "plain", warning: "warning" };
const PHASES = {
  prepare: "prepare, writes go on",
  fence: "fence and choose",
  elect: "group elects",
  "give-up": "until aborted",
  open: "apply and open",
  "first-write": "until the first write",
};
const FIRST_CLUSTERS = 5;
const COPY_ICON = "M5.5 5.5h8v8h-8zM10.5 3.5V2.5h-8v8h1";

const pill = (text, tone) => el(`span.pill.${tone}`, text);
const card = (id, title, ...content) => el("section.card", { id }, el("h2", title), content);
const quiet = (...text) => el("p.quiet", text);
/** Show what stands between two backticks as code. */
const withCode = (text) => text.split(/`([^`]+)`/).map((piece, at) => (at % 2 ? el("code.inline", piece) : localTimes(piece)));

function table(titles, rows) {
  const cells = (row) => row.map((cell, at) => el("td", { "data-label": titles[at] }, el("span", cell ?? "–")));
  return el("table", el("thead", el("tr", titles.map((title) => el("th", title)))), el("tbody", rows.map((row) => el("tr", cells(row)))));
}

// --- the first screen ---------------------------------------------------------------------------------

function header(page, { ageSeconds, stale }) {
  const others = page.clusters.filter((one) => one.name !== page.cluster);
  const troubled = others.filter((one) => one.health && one.health !== "ok");
  const link = troubled.length ? `problems in ${troubled.length} other cluster${troubled.length > 1 ? "s" : ""}` : `${page.clusters.length} clusters`;
  return el("header",
    el("span.brand", "raftctl"),
    el("strong", page.cluster),
    others.length > 0 && el(`button.pill.${TONES[troubled[0]?.health] ?? "plain"}`, { "data-jump": "clusters" }, link),
    el(`span.age.${stale ? "bad" : "good"}`, page.shown && [el("i.dot"), `${stale ? "stale" : "live"}, ${roughly(ageSeconds)} old`]));
}

function hero(shown, { nowMs, stale }, history) {
  const { at_ms: atMs, exact } = shown.since;
  const lasts = roughly((nowMs - atMs) / 1000);
  const since = exact ? `for ${lasts}, since ${clock(atMs)}` : `for at least ${lasts}, since ${clock(atMs)} or earlier`;
  const last = history[0] && (history[0].change?.steps.at(-1) ?? history[0].line);
  return el(`section.hero.${stale ? "plain" : TONES[shown.health]}`, { id: "health", "data-health": stale ? "stale" : shown.health, "data-writes": shown.headline.writes },
    el("div.verdict",
      el("p", el("span.badge", stale ? `was ${shown.health}` : shown.health),
        el("span.since", !stale && [since, !exact && shown.health === "ok" && last && `; last event ${roughly((nowMs - last.at_ms) / 1000)} ago`])),
      el("h1", { "aria-live": "polite" }, stale && "Last known: ", shown.headline.text)),
    el("dl.figures", shown.figures.map((one) =>
      el(`div.${one.tone}`, { "data-figure": one.label }, el("dt", one.label),
        el("dd", el("b", one.is_time ? clock(Date.parse(one.value)) : one.value), el("small", one.note))))));
}

function sentence(parts, flags) {
  return parts.map(({ text, is_command: isCommand }) => {
    const whole = `${text} ${flags}`.trim();
    const icon = el("svg", { viewBox: "0 0 16 16", "aria-hidden": "true" }, el("path", { d: COPY_ICON }));
    return isCommand ? el("button.command", { "data-copy": whole, title: `Copy: ${whole}` }, el("code", text), icon) : localTimes(text);
  });
}

function problems({ problems: groups, remarks, flags }) {
  const issue = (one, lead) => el("li", { "data-code": one.code, "data-member": one.member ?? "whole cluster" },
    lead && `${lead}: `, sentence(one.text, flags), " ", el("span.code", one.code));
  const group = (one) => el(`div.group.${one.critical ? "bad" : "warning"}`, { "data-member": one.heading },
    el("h3", one.heading),
    el("ul.what", one.causes.map((cause) => issue(cause, one.causes.length > 1 && cause.member))),
    el("ul.notes.quiet", one.consequences.map((consequence) => issue(consequence, consequence.member))),
    one.advice.length > 0 && el("p.advice", sentence(one.advice, flags)));
  return card("problems", "What to do",
    groups.length ? groups.map(group) : el("p", "Nothing. raftctl sees no problem."),
    remarks.map((text) => el("p.quiet.remark", withCode(text))));
}

function activity(shown, { nowMs }, history) {
  const [first, ...members] = shown.activity;
  const last = history.find((item) => item.change);
  return card("activity", "What raftctl is doing",
    el("p", first),
    el("ul.notes", members.map((text) => el("li", withCode(text)))),
    last && el("button.last", { "data-jump": "history", "data-open": last.line.index },
      `${roughly((nowMs - last.line.at_ms) / 1000)} ago: `, changeTitle(last.change), el("span.quiet", last.line.why)));
}

function topology(trees) {
  const box = (node) => el(`div.node.${node.kind}.${node.tone}`, { "data-node": node.name, "data-state": node.state },
    el("div.top", el("b", node.name), node.state && pill(node.state, node.tone)),
    el("div.address", node.address),
    node.tags.length > 0 && el("div.tags", node.tags.map((tag) => el("span", tag))));
  const wire = (link) => el(`div.link.${link.flow}.${link.tone}`, el("span", link.label), el("i"), el("small", link.note));
  const below = (node) => node.children.length > 0 &&
    el("ul", node.children.map((child) => el("li", el("div.branch", wire(child.link), box(child)), below(child))));
  const [root, ...witnesses] = trees;
  const key = (flow, text) => el("span", el(`span.link.${flow}.plain`, el("i")), text);
  return card("topology", "Topology",
    el("div.tree", el("div.root", box(root)), below(root)),
    witnesses.length > 0 && el("div.witnesses", witnesses.map(box)),
    el("p.legend", key("acknowledged", "acknowledges commits"), key("asynchronous", "asynchronous"), key("none", "no replication seen")));
}

// --- below it -----------------------------------------------------------------------------------------

function changeTitle(change) {
  const took = change.seconds != null && `, writable ${precisely(change.seconds)} after ${change.kind === "switchover" ? "writes stopped" : "the decision"}`;
  return [el("b", `${capital(change.kind)} ${change.old || "?"} → ${change.new || "?"}`), change.outcome !== "complete" && `, ${change.outcome}`, took];
}

function phaseBar(phases) {
  const total = phases.reduce((sum, one) => sum + one.seconds, 0) || 1;
  let x = 0;
  const bars = phases.map((one) => {
    const width = (100 * one.seconds) / total;
    x += width;
    return el(`rect.phase-${one.phase}`, { x: `${x - width}%`, width: `${width}%`, height: "100%" });
  });
  return [el("svg.bar", { "aria-hidden": "true" }, bars),
    el("p.legend", phases.map((one) => el("span", { "data-phase": one.phase },
      el(`i.dot.phase-${one.phase}`), PHASES[one.phase], el("b", precisely(one.seconds)))))];
}

function historyLine(line, time) {
  return el("li.line", { "data-kind": line.kind },
    el("time", time),
    el(`span.kind.${TONES[line.severity]}`, line.kind),
    el("span.why", line.member && el("b", `${line.member} `), localTimes(line.why), !["", "raftctl", line.member].includes(line.by) && el("span.quiet", ` by ${line.by}`)));
}

function historyChange({ line, change }, isOpen) {
  const offset = (step) => `${step.at_ms < line.at_ms ? "" : "+"}${precisely((step.at_ms - line.at_ms) / 1000)}`;
  return el(`li.change.${TONES[line.severity]}`, { "data-change": change.kind, "data-outcome": change.outcome },
    el("time", clock(line.at_ms)),
    el("div",
      el("p", changeTitle(change)),
      quiet(line.why),
      change.phases.length > 0 && phaseBar(change.phases),
      el("button.plain", { "data-toggle": line.index, "aria-expanded": isOpen }, isOpen ? "Hide the steps" : `Show the steps (${change.steps.length})`)),
    isOpen && el("ol.steps", change.steps.map((step) => historyLine(step, offset(step)))));
}

function historyCard({ error, version }, items, view) {
  const wanted = view.onlyChanges ? items.filter((item) => item.change) : items;
  const draw = (item) => (item.change ? historyChange(item, view.open.has(item.line.index)) : historyLine(item.line, clock(item.line.at_ms)));
  const filter = (text, only) => el("button", { "data-only": only, "aria-pressed": view.onlyChanges === only }, text);
  return card("history", ["History", el("span.switch", filter("All", false), filter("Changes of primary", true))],
    el("div", error && el("p.notice.warning", `${version ? "Newer entries may be missing" : "The history cannot be read"}: ${error}.`)),
    el("ol", wanted.slice(0, view.shownItems).map(draw)),
    !wanted.length && !error && quiet(version ? "No such entry." : "Asking…"),
    wanted.length > view.shownItems && el("button.plain", { "data-more": "" }, `Show older entries (${wanted.length - view.shownItems})`));
}

function losses({ members, error }) {
  const loss = (one) => el("div.loss", { "data-lost": one.member, "data-serving": one.serving, "data-promoted": one.promoted },
    el("h3", el("span", `If ${one.member} were lost `, el("span.quiet", one.role !== "data" && `(${one.role})`)), one.serving ? pill("writes continue", "good") : pill("writes stop", "bad")),
    el("ol", one.outcome.map((text) => el("li", withCode(text)))),
    one.candidates.filter((other) => !other.eligible && !one.outcome.join().includes(other.text))
      .map((other) => quiet(withCode(`${other.name} cannot take over: ${other.text}`))));
  return card("losses", "What if a member were lost now?", members.length ? members.map(loss) : quiet(error ? withCode(`Not known: ${error}.`) : "Asking the leader…"));
}

function zoneLosses(zones) {
  const loss = (one) => el("div.loss", { "data-zone": one.name, "data-can-be-lost": one.can_be_lost },
    el("h3", el("span", `Zone ${one.name} `, el("span.quiet", `(${one.members.join(", ")})`)), one.can_be_lost ? pill("can be lost", "good") : pill("cannot be lost", "bad")),
    one.cause && quiet(withCode(one.cause)));
  return card("zones", "What if a zone were lost now?", zones.map(loss));
}

function memberTable(members) {
  const replication = ({ group, semi_sync: semiSync, acknowledging_replicas: replicas }) => {
    if (group) return `${group.state} ${group.reachable}/${group.members}, ${group.applier_queue} to apply`;
    if (semiSync == null) return null;
    return semiSync ? `semi-sync${replicas == null ? "" : `, replicas: ${replicas}`}` : "asynchronous";
  };
  const row = ({ name, role, raft, mysql, via, priority, raftctl_version: version }) => [
    el("b", name), role, raft.state && `${raft.state}, term ${raft.term}`, mysql && replication(mysql),
    mysql?.connections_max && `${mysql.connections} of ${mysql.connections_max}`, priority, mysql?.version, version, via,
  ];
  const titles = ["Member", "Role", "Raft", "Replication", "Connections", "Priority", "MySQL", "raftctl", "Reached via"];
  return card("members", "Members", table(titles, members.map(row)));
}

/** A large fleet shows only its first rows, so that the open cluster stays on the first screen. */
function clusterTable(page, { stale, waitedMs }, { allClusters }) {
  const health = (one) => (one.stale || stale ? pill(`was ${one.health}`, "plain") : pill(one.health, TONES[one.health]));
  const row = (one) => [
    el("a", { href: `#${encodeURIComponent(one.name)}`, "aria-current": one.name === page.cluster }, one.name),
    one.health ? health(one) : "asking…", one.age_seconds == null ? null : roughly(one.age_seconds + waitedMs / 1000),
    one.primary, one.quorum, one.failures_tolerated, one.release || null, one.problem ? localTimes(one.problem) : null,
  ];
  const listed = page.clusters.filter((one, at) => allClusters || at < FIRST_CLUSTERS || one.name === page.cluster);
  const troubled = page.clusters.filter((one) => !listed.includes(one) && one.health !== "ok").length;
  const more = `Show all ${page.clusters.length} clusters${troubled ? ` (${troubled} more not known to be ok)` : ""}`;
  return card("clusters", "All clusters, the worst first",
    table(["Cluster", "Health", "Age", "Primary", "Quorum", "Can lose", "raftctl", "Problem"], listed.map(row)),
    page.clusters.length > FIRST_CLUSTERS && el("button.plain", { "data-all": "", "aria-expanded": allClusters }, allClusters ? "Show only the worst" : more));
}
