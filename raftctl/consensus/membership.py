"""Who votes, what a majority is, and which configuration (list of nodes) is active.

A configuration is active as soon as its entry is in the log, even before the entry is committed.
If that entry is removed from the log, the previous configuration is active again (Raft thesis 4.1)."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable

import msgspec


def majority(voters: int) -> int:
    """Return how many of `voters` are a majority: floor(n/2) + 1.

    Raises ValueError if there are no voters: a quorum of zero would decide everything."""
    if voters < 1:
        raise ValueError("a majority needs at least one voter")
    return voters // 2 + 1


class Membership(msgspec.Struct, frozen=True, array_like=True):
    """The ids of all nodes. Learners receive the log but do not vote.

    Create it with `of`."""

    voters: tuple[str, ...]
    learners: tuple[str, ...] = ()

    @classmethod
    def of(cls, voters: Iterable[str], learners: Iterable[str] = ()) -> Membership:
        """Create a Membership from unsorted names. A voter is never also a learner."""
        distinct = set(voters)
        return cls(voters=tuple(sorted(distinct)), learners=tuple(sorted(set(learners) - distinct)))

    @classmethod
    def decode(cls, data: bytes) -> Membership:
        """Decode the data of a CONFIG entry. Raises msgspec.MsgspecError."""
        return msgspec.msgpack.decode(data, type=cls)

    def encode(self) -> bytes:
        return msgspec.msgpack.encode(self)

    @property
    def nodes(self) -> tuple[str, ...]:
        return self.voters + self.learners

    def is_quorum(self, nodes: Collection[str]) -> bool:
        """Whether `nodes` contains a majority of the voters."""
        return sum(1 for voter in self.voters if voter in nodes) >= majority(len(self.voters))

    def agreed[Value: (int, float)](self, value_of: Callable[[str], Value]) -> Value:
        """The greatest value that a majority of the voters has reached."""
        values = sorted((value_of(voter) for voter in self.voters), reverse=True)
        return values[majority(len(values)) - 1]


class Configurations:
    """The Raft membership at the start of the log, and after each CONFIG entry."""

    def __init__(self, base: Membership, *, base_index: int) -> None:
        self._history = [(base_index, base)]

    @property
    def current(self) -> Membership:
        return self._history[-1][1]

    @property
    def current_index(self) -> int:
        return self._history[-1][0]

    def at(self, index: int) -> Membership:
        """Return the configuration that is active after entry `index`.

        `index` must not be before the start of the log."""
        return next(membership for position, membership in reversed(self._history) if position <= index)

    def may_vote(self, node: str, *, commit_index: int) -> bool:
        """Whether `node` is a voter in the last committed configuration or in a later one.

        Checking only the newest configuration is not enough: a new leader can discard uncommitted ones."""
        return node in self.at(commit_index).voters or any(
            node in membership.voters for index, membership in self._history if index > commit_index
        )

    def appended(self, index: int, membership: Membership) -> None:
        assert index > self.current_index
        self._history.append((index, membership))

    def truncated(self, first: int) -> None:
        """Forget the configurations at index `first` and later, because the log was truncated."""
        while self._history[-1][0] >= first:
            self._history.pop()

    def compacted(self, index: int) -> None:
        """Forget the configurations that were replaced at or before entry `index`."""
        base = self.at(index)
        self._history = [(index, base), *(entry for entry in self._history if entry[0] > index)]
