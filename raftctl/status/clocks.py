"""Name the members whose clocks are wrong.

Connected controllers compare their clocks with each report. A host whose clock is so far off that it accepts no
certificate sends no reports, so the other controllers and the command line read its clock at its API."""

from __future__ import annotations

import statistics
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from raftctl.reports.clocks import FAR_OFF_SECONDS, ClockFacts
from raftctl.reports.facts import CertificateFacts, MemberFacts
from raftctl.status.entry import Case
from raftctl.status.evidence import DirectAnswer, Evidence
from raftctl.status.model import Issue, IssueCode

_DAY_SECONDS: Final = 86400.0
_CLUSTER_TIME: Final = "the cluster's time"


class _WrongClock(NamedTuple):
    """It is `ahead_seconds` ahead of `reference`. `doubt` ends the text if the reference may be wrong instead."""

    ahead_seconds: float
    reference: str = _CLUSTER_TIME
    doubt: str = ""


def best_informed(answers: Iterable[MemberFacts]) -> ClockFacts | None:
    """Return the view of the controller that knows the most clocks. Each caller chooses the same one."""
    told = [facts.clocks for facts in sorted(answers, key=lambda facts: facts.node) if facts.clocks]
    return max(told, key=lambda clocks: clocks.compared, default=None)


def clock_issues(evidence: Evidence) -> Iterator[Issue]:
    read = _read_by_this_machine(evidence) | _read_by_controllers(evidence)
    for name, clock in sorted((_compared(evidence) | read).items()):
        is_cut_off = _has_refused_this_machine(evidence, name, clock) or _rejects_certificates(evidence, name, clock)
        how = f"{_amount(abs(clock.ahead_seconds))} {'ahead of' if clock.ahead_seconds > 0 else 'behind'}"
        effect = ", so it takes valid certificates for invalid and refuses new connections" if is_cut_off else ""
        text = f"its clock is {how} {clock.reference}{effect}{clock.doubt}"
        yield Issue(IssueCode.CLOCK_WRONG, name, text, Case.CUT_OFF if is_cut_off else None)


def _compared(evidence: Evidence) -> dict[str, _WrongClock]:
    if (clocks := best_informed(evidence.peers.values())) is None:
        return {}
    has_majority = 2 * len(clocks.wrong) < clocks.compared
    doubt = "" if has_majority else "; no majority of the clocks agrees, so check them all"
    return {name: _WrongClock(ahead, doubt=doubt) for name, ahead in clocks.wrong.items()}


def _read_by_controllers(evidence: Evidence) -> dict[str, _WrongClock]:
    """Of two clocks that are far apart, the certificates show which one is wrong."""
    found: dict[str, _WrongClock] = {}
    for name, facts in sorted(evidence.peers.items()):
        if _has_valid_certificate(facts):
            found |= {other: _WrongClock(ahead) for other, ahead in facts.far_clocks.items()}
        elif facts.far_clocks:
            found.setdefault(name, _WrongClock(-statistics.median(facts.far_clocks.values())))
    return found


def _read_by_this_machine(evidence: Evidence) -> dict[str, _WrongClock]:
    """This machine's clock may be the wrong one. So it has no say about a member that a controller is connected to."""
    connected = {name for facts in evidence.peers.values() for name in facts.connected}
    doubt = "" if evidence.peers else "; check this machine's clock too"
    return {
        name: _WrongClock(answer.clock_ahead_seconds, "this machine's", doubt)
        for name, answer in evidence.answers.items()
        if isinstance(answer, DirectAnswer) and answer.clock_ahead_seconds and name not in connected
    }


def _has_refused_this_machine(evidence: Evidence, name: str, clock: _WrongClock) -> bool:
    """This machine's certificate may be newer than the members', and so be the only one that the clock rejects."""
    answer = evidence.answers.get(name)
    has_refused = isinstance(answer, DirectAnswer) and bool(answer.clock_ahead_seconds)
    return has_refused and abs(clock.ahead_seconds) >= FAR_OFF_SECONDS


def _rejects_certificates(evidence: Evidence, name: str, clock: _WrongClock) -> bool:
    """Whether this clock makes a member's certificate invalid. A small error does not explain an invalid one."""
    if name in evidence.peers and not _has_valid_certificate(evidence.peers[name]):
        return abs(clock.ahead_seconds) >= FAR_OFF_SECONDS
    valid = [facts.certificate for facts in evidence.peers.values() if _has_valid_certificate(facts)]
    return not all(_is_valid(one, ahead_seconds=clock.ahead_seconds) for one in valid)


def _has_valid_certificate(facts: MemberFacts) -> bool:
    return _is_valid(facts.certificate, ahead_seconds=0.0)


def _is_valid(certificate: CertificateFacts | None, *, ahead_seconds: float) -> bool:
    if certificate is None:
        return False
    return -certificate.days_old * _DAY_SECONDS <= ahead_seconds < certificate.days_left * _DAY_SECONDS


def _amount(seconds: float) -> str:
    return f"{seconds / _DAY_SECONDS:.0f} days" if seconds >= 2 * _DAY_SECONDS else f"{seconds:.0f} s"
