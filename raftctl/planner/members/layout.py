"""What a change of members does to the votes and the zones: when it is refused, and what its plan says."""

from __future__ import annotations

from msgspec.structs import replace

from raftctl.cluster.rules.membership import lacks_its_vote
from raftctl.cluster.settings.zones import LAYOUTS, ONE_SPELLING, why_ambiguous, why_no_majority, why_no_second_copy
from raftctl.cluster.state import ZONE_DURABILITY, ClusterState, Member, MemberRole
from raftctl.planner.plans import Reshape
from raftctl.planner.refusal import Reason, Refusal
from raftctl.planner.view import ClusterView


def intended(state: ClusterState, name: str) -> Member:
    """Return the member as it will be once its change of role is complete."""
    member = state.members[name]
    return replace(member, role=MemberRole.ASYNC) if name in state.retiring else member


def _layout(state: ClusterState, name: str = "", then: Member | None = None) -> list[Member]:
    """Return the members after the changes that are under way, with `then` in the place of `name`."""
    others = [intended(state, m) for m in state.members if m not in (name, state.leaving)]
    return [*others, then] if then else others


# --- votes ------------------------------------------------------------------------------------------


def take_vote(state: ClusterState, view: ClusterView) -> Reshape | list[Refusal] | None:
    """Make a voter that should not vote a learner. Silent ones go first: the rest then needs fewer answers."""
    due = [m for m in view.voters if m in state.members and not state.members[m].should_vote]
    if not due or len(view.voters) == 1:
        return None
    name = min(due, key=lambda m: view.report(state, m) is not None)
    rest = tuple(m for m in view.voters if m != name)
    refusal = _no_majority(state, view, name, rest)
    return [refusal] if refusal else Reshape(rest, (*view.learners, name))


def needed_for_quorum(state: ClusterState, view: ClusterView, name: str) -> Refusal | None:
    """Refuse to take the vote of `name` if no majority of the remaining voters is reachable."""
    if name in view.learners:
        return None
    going = {name, state.leaving, *(m for m, member in state.members.items() if not member.vote)}
    return _no_majority(state, view, name, tuple(m for m in view.voters if m not in going))


def _no_majority(state: ClusterState, view: ClusterView, name: str, rest: tuple[str, ...]) -> Refusal | None:
    there = [voter for voter in rest if view.report(state, voter) is not None]
    needed = len(rest) // 2 + 1
    if not rest or len(there) >= needed:
        return None
    gone = ", ".join(voter for voter in rest if voter not in there)
    text = f"without {name} only {len(there)} of {len(rest)} voters would answer, {needed} are needed (missing: {gone})"
    return Refusal(Reason.WOULD_LOSE_QUORUM, text, name, f"bring {gone} back, or remove {gone} first")


def refuse_vote(state: ClusterState, view: ClusterView, then: Member) -> Refusal | None:
    """Return why a member cannot get or lose its vote, to become `then`."""
    name = then.name
    if lacks_its_vote(then):
        text = f"{name} needs its vote as a data member, which may become the primary"
        return Refusal(Reason.INVALID_ROLE, text, name, f"run `raftctl member set {name} role=async vote=false`")
    if then.vote == state.members[name].vote:
        return None
    if then.vote:
        return None if view.report(state, name) else view.why_not_up(state, name)
    return needed_for_quorum(state, view, name)


def majority_text(state: ClusterState, name: str, then: Member | None) -> str:
    voters = sum(member.vote for member in _layout(state, name, then))
    even = "" if voters % 2 else f" ({voters} voters tolerate no more failures than {voters - 1})"
    return f"a majority is then {voters // 2 + 1} of {voters}{even}"


# --- `durability: zone` -----------------------------------------------------------------------------


def refuse_zones(state: ClusterState, name: str, then: Member | None) -> Refusal | None:
    """Refuse a second spelling of a zone, and a change that takes `durability: zone` away. `then`: None for a removal.

    A layout that lacks it already may change, or nobody could repair it. Votes come and go one at a time, so only a
    change of zone must leave a majority outside each zone."""
    is_new_zone = then is not None and all(member.zone != then.zone for member in state.members.values())
    if then and is_new_zone and (why := why_ambiguous([then.zone], (member.zone for member in _layout(state, name)))):
        return Refusal(Reason.INVALID_MEMBER, why, name, ONE_SPELLING)
    if state.settings.durability != ZONE_DURABILITY:
        return None
    before, after, now = _layout(state), _layout(state, name, then), state.members.get(name)
    if then and then.vote and not then.zone and (now is None or now.zone or not now.vote):
        hint = f"run `raftctl member set {name} zone=ZONE`" if now else f"set raftctl_zone for {name} in the inventory"
        return Refusal(Reason.WOULD_LOSE_DURABILITY, f"with durability: zone, {name} needs a zone", name, hint)
    why = "" if _why_no_copy(state, before) else _why_no_copy(state, after)
    if not why and now and then and now.zone != then.zone and not why_no_majority(before):
        why = why_no_majority(after)
    if not why:
        return None
    hint = f"{LAYOUTS}. Or run `raftctl config set durability=majority` first"
    return Refusal(
        Reason.WOULD_LOSE_DURABILITY, f"durability: zone would not hold after this change: {why}", name, hint
    )


def _why_no_copy(state: ClusterState, members: list[Member]) -> str:
    """A member that is still joining holds no copy yet."""
    return why_no_second_copy([member for member in members if member.name not in state.joining])


def zone_warnings(state: ClusterState, name: str, then: Member | None) -> list[str]:
    why = state.settings.durability == ZONE_DURABILITY and why_no_majority(_layout(state, name, then))
    return [f"then {why}: writes stop if that zone is lost"] if why else []
