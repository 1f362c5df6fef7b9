"""The Raft log in memory: which entries are durable, committed and applied.

The caller writes the entries to disk. An entry is *staged* while the caller writes it, and *durable* when the write is
done. Each write has a number, its ticket. Only durable, committed entries are applied.

The log starts after the last snapshot. A snapshot from the leader replaces the whole log at once, but is applied only
when it is durable. Appending and truncating entries can change who votes: the newest configuration is in force."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from raftctl.consensus.membership import Configurations, Membership
from raftctl.consensus.types import Entry, EntryKind, Snapshot


class RaftLog:
    def __init__(self, entries: Sequence[Entry], *, initial: Membership, snapshot: Snapshot | None = None) -> None:
        """Start from durable `entries`, which follow `snapshot`.

        `initial` is the configuration to use if there is no snapshot and no CONFIG entry."""
        self.snapshot = snapshot  # the newest snapshot; the log starts after it
        self.start_index = snapshot.index if snapshot else 0
        self.start_term = snapshot.term if snapshot else 0
        self.configurations = Configurations(snapshot.membership if snapshot else initial, base_index=self.start_index)
        self._entries: list[Entry] = []
        for entry in entries:
            self.append(entry)
        self.commit_index = self.start_index
        self.applied_index = self.start_index
        self.durable_index = self.last_index
        self._staged_index = self.last_index
        self._unstaged_snapshot: Snapshot | None = None
        self._in_flight: deque[tuple[int, int]] = deque()  # (ticket, last index that its write makes durable)

    # --- reading ----------------------------------------------------------------------------------

    @property
    def last_index(self) -> int:
        return self.start_index + len(self._entries)

    @property
    def last_term(self) -> int:
        return self._entries[-1].term if self._entries else self.start_term

    def term_at(self, index: int) -> int | None:
        """The term of the entry at `index`; None if the log does not hold it."""
        if index == self.start_index:
            return self.start_term
        if self.start_index < index <= self.last_index:
            return self._entries[index - self.start_index - 1].term
        return None

    def is_up_to_date(self, *, last_index: int, last_term: int) -> bool:
        """Whether the given log is at least as up-to-date as this log (Raft paper 5.4.1)."""
        return (last_term, last_index) >= (self.last_term, self.last_index)

    def batch(self, first: int, *, max_entries: int, max_bytes: int) -> tuple[Entry, ...]:
        """Return entries from `first` on, within both limits. Always return at least one."""
        begin = first - self.start_index - 1
        assert begin >= 0, f"entry {first} is compacted"
        chosen = self._entries[begin : begin + max_entries]
        size = 0
        for count, entry in enumerate(chosen):
            size += len(entry.data)
            if size > max_bytes and count > 0:
                return tuple(chosen[:count])
        return tuple(chosen)

    def agreement_hint(self, index: int, term: int) -> tuple[int, int]:
        """Return the index and term of the last entry that might also be in another node's log.

        The arguments describe one entry of the other log. The search goes backwards from `index` and skips
        entries with a newer term. If no entry is left, the returned index is before the start of this log.
        The hint lets the leader skip whole terms in its search for a common entry (Raft paper, end of 5.3)."""
        index = min(index, self.last_index)
        while index >= self.start_index:
            found = self.term_at(index)
            assert found is not None
            if found <= term:
                return index, found
            index -= 1
        return index, 0

    # --- appending --------------------------------------------------------------------------------

    def append(self, entry: Entry) -> None:
        assert entry.index == self.last_index + 1, f"entry {entry.index} after {self.last_index}"
        assert entry.term >= self.last_term, "terms in a log never decrease"
        self._entries.append(entry)
        if entry.kind is EntryKind.CONFIG:
            self.configurations.appended(entry.index, Membership.decode(entry.data))

    def merge(self, entries: Sequence[Entry]) -> int | None:
        """Store the leader's `entries`. Return the index of the first conflict, or None.

        At a conflict, remove the local entry and all later ones (Raft paper, figure 2, AppendEntries, 3 and 4).
        Without a conflict, remove nothing. The caller must have checked that the entry before `entries` matches."""
        truncated: int | None = None
        for position, entry in enumerate(entries):
            if entry.index <= self.start_index or self.term_at(entry.index) == entry.term:
                continue
            if entry.index <= self.last_index:
                truncated = entry.index
                self._truncate(entry.index)
            for missing in entries[position:]:
                self.append(missing)
            break
        return truncated

    def _truncate(self, first: int) -> None:
        assert first > self.commit_index, f"truncating committed entry {first}"
        del self._entries[first - self.start_index - 1 :]
        self.configurations.truncated(first)
        self._limit_durable(first - 1)

    def _limit_durable(self, last: int) -> None:
        """Mark all entries after index `last` as not yet written to disk."""
        self.durable_index = min(self.durable_index, last)
        self._staged_index = min(self._staged_index, last)
        self._in_flight = deque((ticket, min(claim, last)) for ticket, claim in self._in_flight)

    # --- snapshots --------------------------------------------------------------------------------

    def compact(self, snapshot: Snapshot) -> None:
        """Drop the entries covered by `snapshot`, this node's own durable snapshot."""
        assert snapshot.index <= self.applied_index
        if snapshot.index <= self.start_index:
            return  # a snapshot from the leader has already replaced these entries
        assert self.term_at(snapshot.index) == snapshot.term
        del self._entries[: snapshot.index - self.start_index]
        self.configurations.compacted(snapshot.index)
        self._begin_after(snapshot)

    def install(self, snapshot: Snapshot) -> None:
        """Replace the whole log with a snapshot from the leader.

        Everything that the snapshot covers is committed."""
        assert snapshot.index > self.commit_index
        assert self.term_at(snapshot.index) != snapshot.term
        self._limit_durable(self.commit_index)
        self._entries = []
        self.configurations = Configurations(snapshot.membership, base_index=snapshot.index)
        self._begin_after(snapshot)
        self.commit_index = snapshot.index
        self._unstaged_snapshot = snapshot

    def _begin_after(self, snapshot: Snapshot) -> None:
        self.snapshot = snapshot
        self.start_index = snapshot.index
        self.start_term = snapshot.term

    def take_restore(self) -> Snapshot | None:
        """Return the leader's snapshot if it is on disk and the state machine must still load it."""
        if self.applied_index >= self.start_index or self.durable_index < self.start_index:
            return None
        self.applied_index = self.start_index
        return self.snapshot

    # --- writing ----------------------------------------------------------------------------------

    @property
    def has_unstaged(self) -> bool:
        return self._unstaged_snapshot is not None or self._staged_index < self.last_index

    def stage(self, ticket: int) -> tuple[Snapshot | None, tuple[Entry, ...]]:
        """Return the snapshot and entries to save next. `ticket` identifies this disk write.

        If there is a snapshot, the caller saves it first and drops the old log. The caller then writes the entries, and
        overwrites any old entries from the same index on."""
        snapshot, self._unstaged_snapshot = self._unstaged_snapshot, None
        if snapshot is not None:
            self._staged_index = self.start_index
        entries = tuple(self._entries[self._staged_index - self.start_index :])
        if snapshot is not None or entries:
            self._staged_index = self.last_index
            self._in_flight.append((ticket, self.last_index))
        return snapshot, entries

    def written(self, ticket: int) -> None:
        """Record that write number `ticket` and all earlier writes are on disk."""
        while self._in_flight and self._in_flight[0][0] <= ticket:
            _, last = self._in_flight.popleft()
            self.durable_index = max(self.durable_index, last)
        assert self.durable_index <= self._staged_index

    # --- committing -------------------------------------------------------------------------------

    def commit_to(self, index: int) -> bool:
        """Advance the commit index to `index`. Return True if the commit index changed."""
        assert index <= self.last_index, f"commit {index} beyond the log's end {self.last_index}"
        if index <= self.commit_index:
            return False
        self.commit_index = index
        return True

    def take_committed(self) -> tuple[Entry, ...]:
        """Return the committed entries that are durable here and were not returned before."""
        last = min(self.commit_index, self.durable_index)
        if last <= self.applied_index or self.applied_index < self.start_index:
            return ()
        begin = self.applied_index - self.start_index
        entries = tuple(self._entries[begin : last - self.start_index])
        self.applied_index = last
        return entries
