"""Find the members that lack a shared MySQL variable, or could not serve the primary's applications."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Mapping

from raftctl.advice import Advice, Command, Verbatim, joined
from raftctl.reports.facts import MemberReport
from raftctl.status.entry import Case
from raftctl.status.evidence import Evidence
from raftctl.status.model import Issue, IssueCode

ACCOUNTS_SHOWN = 5


def pending_variables(evidence: Evidence, name: str) -> tuple[str, ...]:
    told = evidence.facts[name].report.variables if name in evidence.facts else None
    return tuple(sorted(told.pending.keys() - told.fatal)) if told else ()


def variable_issues(evidence: Evidence) -> Iterator[Issue]:
    if (state := evidence.state) is None:
        return
    reports = {name: facts.report for name, facts in sorted(evidence.peers.items()) if evidence.observation(name)}
    for name, report in reports.items():
        if report.variables and report.variables.differing:
            texts = (text for _, text in sorted(report.variables.differing.items()))
            again = _assignments(state.settings.mysqld, report.variables.differing)
            yield Issue(IssueCode.SETTING_DIFFERS, name, "; ".join(texts), Case.SETTING_KNOWN, again)
        is_candidate = name in state.data_members and name != state.primary and state.primary in reports
        if is_candidate and (lacks := joined(". Also, ", _shortfalls(report, reports[state.primary]))):
            yield Issue(IssueCode.CANNOT_SERVE, name, Advice("could not serve today's applications: ", lacks))


def _assignments(settings: Mapping[str, str], names: Iterable[str]) -> str:
    """Return the arguments of `config set` that repeat these settings. One that was removed is removed again."""
    return shlex.join(f"mysqld.{name}={settings.get(name, 'unset')}" for name in sorted(names))


def _shortfalls(candidate: MemberReport, primary: MemberReport) -> Iterator[str]:
    def too_low(name: str, value: int, need: str, theirs: int) -> str:
        return Advice(
            f"{name} is {value}, but {primary.member} {need}. Run ", Command(f"config set mysqld.{name}={theirs}")
        )

    own, busy = candidate.observation, primary.observation
    if own and busy and 0 < own.connections_max < min(busy.connections + 1, busy.connections_max):
        yield too_low("max_connections", own.connections_max, f"has {busy.connections} sessions", busy.connections_max)
    offer, use = candidate.clientele, primary.clientele
    if offer is None or use is None:
        return
    if 0 < offer.max_user_connections < min(use.most_of_one_user, use.max_user_connections or use.most_of_one_user):
        need = f"has {use.most_of_one_user} sessions of one user"
        yield too_low("max_user_connections", offer.max_user_connections, need, use.max_user_connections)
    if offer.max_allowed_packet < (packet := use.max_allowed_packet):
        yield too_low("max_allowed_packet", offer.max_allowed_packet, f"allows {packet}", packet)
    if lacking := [f"{user!r}@{host!r}" for user, host in offer.lacking if (user, host) in use.in_use]:
        shown = ", ".join(lacking[:ACCOUNTS_SHOWN])
        more = f" and {len(lacking) - ACCOUNTS_SHOWN} more" if len(lacking) > ACCOUNTS_SHOWN else ""
        yield (
            Advice(
                f"accounts in use are missing or locked here: {shown}{more}. On {primary.member}, repeat their ",
                Verbatim("CREATE USER IF NOT EXISTS"),
                ", GRANT or ACCOUNT UNLOCK with the binary log on. Or run ",
                Command(f"member rebuild {candidate.member} --from-primary"),
            )
        )
