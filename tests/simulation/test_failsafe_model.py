"""Rule R14 in every small cluster: while the failsafe holds, no other member can become the primary.

The other models let a lease last for ever, so they cover what a primary acknowledges. This one covers when it must be
fenced: with each set of replicas that still receive, and each decision that its dead controller may have missed.

Checks:
- `promoted`: the leader promotes another member, although the failsafe holds
- `forced`: the primary goes on with a minority of the voters, which `force-members` takes for fenced
- `outsider`: a commit needs fewer than k members
- `overlap`: a promotion without acknowledgements begins before the last permission has ended
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator

import msgspec
import pytest

from raftctl.cluster.apply import apply
from raftctl.cluster.commands import BeginFailover, Cause, Promote
from raftctl.cluster.state import ClusterState, MemberRole
from raftctl.planner.evidence.reports import ReportBook
from raftctl.planner.primary.failsafe import Look, Receiver, needs_members, permitted_until
from raftctl.planner.semi_sync.explain import explain_loss
from raftctl.planner.semi_sync.failover import choose
from raftctl.planner.semi_sync.primary import terms_for
from raftctl.reports.facts import MySQLState
from tests.support.builders.planner_builders import a_channel, a_member, a_replica, a_report, a_state, a_view
from tests.support.builders.settings import some_settings

replace = msgspec.structs.replace
ASYNC = some_settings(durability="async")
STOPPED = a_replica(channel=a_channel(receiver="OFF"))


class Rules:
    def terms(self, state):
        return terms_for(state, "db1", {name: name for name, member in state.members.items() if member.mysql})

    def until(self, terms, before, after):
        return permitted_until(terms, before, after)

    def view(self, view):
        return view


class Without(Rules):
    quorum = ""

    def terms(self, state):
        terms = super().terms(state)
        quorum = getattr(terms, self.quorum)
        return terms._replace(**{self.quorum: quorum._replace(needed=quorum.needed - 1)})


class OneOfTheSyncSetTooFew(Without):
    quorum = "sync_set"


class OneDataMemberTooFew(Without):
    quorum = "data_members"


class OneMemberTooFew(Without):
    quorum = "members"


class CountsNonVoters(Rules):
    def terms(self, state):
        return super().terms(replace(state, members={m: replace(one, vote=True) for m, one in state.members.items()}))


class CountsPassive(Rules):
    def terms(self, state):
        return super().terms(replace(state, passive=()))


class TrustsDumpThreads(Rules):
    def until(self, terms, before, after):
        earlier = [one._replace(confirmed_bytes=-1) for one in before.receivers]
        return super().until(terms, before._replace(receivers=earlier), after)


class OverlooksOutsiders(Rules):
    def until(self, terms, before, after):
        return super().until(terms, before, after._replace(receivers=[r for r in after.receivers if r.server_uuid]))


class PromotesAtOnce(Rules):
    def view(self, view):
        return replace(view, members={m: replace(seen, fenced_seconds=1e6) for m, seen in view.members.items()})


def subsets(names):
    return (chosen for size in range(len(names) + 1) for chosen in itertools.combinations(names, size))


def clusters() -> Iterator[ClusterState]:
    for data, witnesses, readers in itertools.product((2, 3, 4, 5), (0, 1, 2), (0, 2)):
        if not 3 <= data + witnesses + readers <= 7:
            continue
        members = [a_member(f"db{i + 1}") for i in range(data)]
        members += [a_member(f"w{i}", role=MemberRole.WITNESS) for i in range(witnesses)]
        members += [a_member(f"r{i}", role=MemberRole.ASYNC) for i in range(readers)]
        for size in range(2, data + 1):
            for acks in range(1, size):
                yield a_state(members=members, sync_set=tuple(m.name for m in members[:size]), required_acks=acks)
    yield from map(with_region, (a_state(), a_state(data=4, required_acks=1)))
    for data, near in ((3, ("db2",)), (4, ("db2",)), (5, ("db2",)), (5, ("db2", "db3"))):
        yield from (a_state(data=data, passive=near, required_acks=acks) for acks in range(1, data - len(near)))


def with_region(state: ClusterState) -> ClusterState:
    """Add two witnesses, and three members that do not vote."""
    more = [a_member(f"w{i}", role=MemberRole.WITNESS) for i in range(2)]
    more += [replace(a_member(f"r{i}", role=MemberRole.ASYNC), vote=False) for i in range(3)]
    return replace(state, members=state.members | {member.name: member for member in more})


def look(state, at, receiving, *, outsiders=0, extra_acks=0) -> Look:
    """Every replica has a dump thread. Only those in `receiving` confirm bytes.

    Even passive ones ask for semi-sync, which is the worst case."""
    members = [
        Receiver(name, name in state.sync_set, name.encode(), int(100 * at) if name in receiving else 0)
        for name, member in state.members.items()
        if member.mysql and name != "db1"
    ]
    return Look(
        at, state.required_acks + extra_acks, [*members, *[Receiver("", True, b"x", int(100 * at))] * outsiders]
    )


def missed(state) -> Iterator[ClusterState]:
    """Yield what the log may have decided without the primary, each time followed by a failover."""
    sync_sets, numbers = {state.sync_set, state.data_members}, range(state.required_acks + 1)
    for sync_set, passive, acks in itertools.product(sync_sets, subsets(state.passive), numbers):
        later = replace(state, sync_set=sync_set, passive=passive, required_acks=acks, source_acks=acks)
        later = later if acks else replace(later, settings=ASYNC)
        yield apply(later, BeginFailover(based_on=later.version, cause=Cause.HOST_SILENT), 1)[0]


def fenced(state, name):
    return a_report(name, state=state, seen=STOPPED, mysql=MySQLState.FENCED, fenced=True)


def violations(rules: Rules) -> Iterator[str]:
    """Yield the check that fails, or "" for each case in which the failsafe holds and all is well."""
    yield from overlaps(rules)
    for state in clusters():
        terms = rules.terms(state)
        replicas = [name for name, member in state.members.items() if member.mysql and name != "db1"]
        voters = {name for name, member in state.members.items() if member.vote}
        for receiving, outsiders, extra in itertools.product(subsets(replicas), (0, 1), (0, 1)):
            looks = (look(state, at, receiving, outsiders=outsiders, extra_acks=extra) for at in (1, 2))
            if rules.until(terms, *looks) is None:
                continue
            yield "outsider" if outsiders > extra else ""
            yield "forced" if 2 * len(voters & {"db1", *receiving}) <= len(voters) else ""
            for later in missed(state) if not extra else ():
                stopped = [fenced(later, name) for name in later.sync_set if name not in ("db1", *receiving)]
                view = a_view(later, reports=stopped, missing=("db1", *receiving))
                yield "promoted" if isinstance(choose(later, view), Promote) else ""


def overlaps(rules: Rules) -> Iterator[str]:
    """The primary has missed `durability: async`. One replica stops at once, the other one at any later time."""
    known = a_state()
    state = next(later for later in missed(known) if later.is_async)
    for stops_at in range(1, 20):
        book, until, ticks = ReportBook(0.0), 0.0, [tick / 4 for tick in range(160)]
        for before, now in itertools.pairwise(ticks):
            receiving = ("db3",) if now <= stops_at else ()
            if receiving:
                until = rules.until(rules.terms(known), look(known, before, receiving), look(known, now, receiving))
            for name in ("db2", "db3"):
                book.add(a_report(name, state=state) if name in receiving else fenced(state, name), state, now)
            view = book.view(now=now, version_since=0.0, failover_since=0.0, hung_up={})
            if isinstance(choose(state, rules.view(view)), Promote):
                yield "overlap" if now < (until or 0.0) else ""
                break
        else:
            pytest.fail("the failover never ends")


def test_nobody_else_is_promoted_while_the_failsafe_holds() -> None:
    found = list(violations(Rules()))
    assert set(found) == {""}
    assert len(found) > 1000


@pytest.mark.parametrize(
    ("rules", "check"),
    [
        (OneOfTheSyncSetTooFew, "promoted"),
        (OneDataMemberTooFew, "promoted"),
        (OneMemberTooFew, "forced"),
        (CountsNonVoters, "forced"),
        (CountsPassive, "promoted"),
        (TrustsDumpThreads, "promoted"),
        (OverlooksOutsiders, "outsider"),
        (PromotesAtOnce, "overlap"),
    ],
)
def test_a_broken_rule_is_noticed(rules: type[Rules], check: str) -> None:
    assert check in violations(rules())


@pytest.mark.parametrize(
    "state",
    [
        a_state(),
        a_state(data=5),
        a_state(sync_set=("db1", "db2")),
        a_state(data=4, passive=("db2",), required_acks=1),
        with_region(a_state()),
    ],
)
def test_it_holds_with_a_bare_majority(state: ClusterState) -> None:
    receiving = state.data_members[1 : len(state.voting_members) // 2 + 1]
    until = permitted_until(Rules().terms(state), look(state, 1, receiving), look(state, 2, receiving))
    assert until == 1 + state.settings.lease_ttl, "it counts from the earlier look"


@pytest.mark.parametrize("state", [a_state(required_acks=0), a_state(primary="db2"), *missed(a_state())])
def test_only_a_primary_that_waits_for_acknowledgements_has_terms(state: ClusterState) -> None:
    assert Rules().terms(state) is None


def test_a_new_outsider_ends_the_permission_unless_commits_wait_for_it() -> None:
    state = a_state()
    looks = (look(state, 1, (), outsiders=1, extra_acks=extra) for extra in (0, 1))
    assert [needs_members(Rules().terms(state), one) for one in looks] == [False, True]


def test_a_prediction_looks_beyond_the_wait_for_the_failsafe() -> None:
    state = a_state()
    view = a_view(state)
    young = replace(view, members={name: replace(seen, fenced_seconds=0.0) for name, seen in view.members.items()})
    assert explain_loss(state, young, "db1", leader="db2").serving
