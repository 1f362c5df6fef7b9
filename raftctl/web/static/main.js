// Ask `raftctl web` for the data again and again, draw it, and say so when it is stale.

const ASK_MS = 500;
const ANSWER_MS = 3000;
const TOAST_MS = 5000;
const FIRST_ITEMS = 12;
const ICON_COLOURS = { ok: "#1a9850", degraded: "#e0a000", critical: "#e0342c" };

const token = new URLSearchParams(location.search).get("token");
const newView = () => ({ open: new Set(), onlyChanges: false, shownItems: FIRST_ITEMS, allClusters: false });
const state = {
  page: { clusters: [], cluster: null, shown: null, errors: [] },
  receivedAt: { wall: Date.now(), monotonic: performance.now() },
  failure: null, // why the last request failed
  history: { version: "", items: [] },
  view: newView(),
  toast: null,
  missing: null, // a cluster that the address named, and the inventory lacks
};

function wantedCluster() {
  try {
    return decodeURIComponent(location.hash.slice(1));
  } catch {
    return location.hash.slice(1);
  }
}

async function ask() {
  const cluster = wantedCluster();
  const query = new URLSearchParams({ token, cluster, history: state.history.version });
  try {
    const answer = await fetch(`/data?${query}`, { signal: AbortSignal.timeout(ANSWER_MS) });
    if (answer.ok) {
      const page = await answer.json();
      if (cluster === wantedCluster()) receive(page);
    } else {
      state.failure = answer.status === 403 ? "raftctl web was restarted. Open the new address that it printed." : `raftctl web answers with error ${answer.status}.`;
    }
  } catch {
    state.failure = "raftctl web does not answer. Check that it still runs, and your SSH tunnel if you use one.";
  }
  setTimeout(ask, ASK_MS);
  draw();
}

function receive(page) {
  const wanted = wantedCluster();
  const isKnown = page.clusters.some((one) => one.name === wanted);
  if (wanted && !isKnown) state.missing = wanted;
  // Stay with the first choice. The page must not jump when another cluster becomes the worst.
  if (page.cluster && !isKnown && (wanted || page.clusters.length > 1)) history.replaceState(null, "", `#${encodeURIComponent(page.cluster)}`);
  const { version = "", items = null } = page.shown?.history ?? {};
  if (items || !version) state.history = { version, items: items ?? [] };
  Object.assign(state, { page, failure: null, receivedAt: { wall: Date.now(), monotonic: performance.now() } });
}

/** How old the data is. The monotonic clock may stop while a laptop sleeps, and the wall clock may be set back. */
function freshness() {
  const { page, receivedAt, failure } = state;
  const waitedMs = Math.max(Date.now() - receivedAt.wall, performance.now() - receivedAt.monotonic);
  const ageSeconds = (page.shown?.age_seconds ?? 0) + waitedMs / 1000;
  const asOfMs = page.now_ms - 1000 * page.shown?.age_seconds;
  return { ageSeconds, waitedMs, asOfMs, nowMs: page.now_ms + waitedMs, stale: failure !== null || ageSeconds > page.stale_seconds };
}

function banners(page, fresh) {
  const old = page.shown ? `This is the state of ${clock(fresh.asOfMs)}.` : "There is no data.";
  const why = state.failure ?? "raftctl is waiting for members that answer slowly or not at all.";
  return el("div.banners", { role: "alert" },
    fresh.stale && el("p.banner", { id: "stale" }, el("b", `Stale. ${old}`), ` ${why}`),
    state.missing && el("p.notice.warning", { id: "missing" }, `The inventory has no cluster ${state.missing}.`),
    page.errors.map((text) => el("p.notice.warning", text)));
}

function draw() {
  const { page, view, toast } = state;
  const [shown, items, fresh] = [page.shown, state.history.items, freshness()];
  const sections = shown
    ? [
      hero(shown, fresh, items),
      el("div.columns",
        el("div", activity(shown, fresh, items), problems(shown), historyCard(shown.history, items, view)),
        el("div", topology(shown.topology), shown.zones.length > 0 && zoneLosses(shown.zones), losses(shown.losses))),
      memberTable(shown.members),
    ]
    : el("section.hero.plain", el("div.verdict", el("h1", `Asking ${page.cluster ?? "the clusters"}…`), quiet("Through SSH, this can take up to 45 s.")));
  const clusters = page.clusters.length > 0 && clusterTable(page, fresh, view);
  patch(document.getElementById("page"), el(fresh.stale ? "div.stale" : "div", { id: "page" },
    header(page, fresh),
    banners(page, fresh),
    el("main", page.clusters.length > 1 ? [clusters, sections] : [sections, clusters]),
    el("footer", `raftctl ${page.version ?? ""} · read only · times in ${zone()}`),
    el("div.toast", { role: "status" }, toast && el("p", `${toast.label} `, el("code", toast.text)))));
  drawTab(page.cluster, fresh.stale ? "stale" : shown?.health);
}

function drawTab(cluster, health) {
  const title = printable([health, cluster, "raftctl"].filter(Boolean).join(" · "));
  if (document.title === title) return;
  document.title = title;
  const circle = `<circle cx="8" cy="8" r="7" fill="${ICON_COLOURS[health] ?? "#8b949e"}"/>`;
  const icon = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16">${circle}</svg>`;
  document.querySelector("link[rel=icon]").href = `data:image/svg+xml,${encodeURIComponent(icon)}`;
}

async function copy(text) {
  const toast = { label: "Copied:", text };
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    toast.label = "The browser refuses to copy. Select the command here:";
  }
  state.toast = toast;
  draw();
  setTimeout(() => {
    if (state.toast === toast) state.toast = null;
  }, toast.label === "Copied:" ? TOAST_MS : 4 * TOAST_MS);
}

document.addEventListener("click", (event) => {
  const asked = event.target.closest("button")?.dataset;
  if (!asked) return;
  const view = state.view;
  if (asked.copy) copy(asked.copy);
  if (asked.toggle && !view.open.delete(Number(asked.toggle))) view.open.add(Number(asked.toggle));
  if (asked.open) Object.assign(view, { onlyChanges: true, open: view.open.add(Number(asked.open)) });
  if (asked.only) view.onlyChanges = asked.only === "true";
  if ("all" in asked) view.allClusters = !view.allClusters;
  if ("more" in asked) view.shownItems += 50;
  const target = asked.jump;
  draw();
  if (target) document.getElementById(target).scrollIntoView();
});

addEventListener("hashchange", () => {
  state.page = { ...state.page, cluster: wantedCluster() || null, shown: null };
  Object.assign(state, { view: newView(), missing: null, history: { version: "", items: [] } });
  draw();
  scrollTo(0, 0);
});

document.addEventListener("visibilitychange", draw);
setInterval(draw, 1000); // the data also ages while a request hangs
draw();
ask();
