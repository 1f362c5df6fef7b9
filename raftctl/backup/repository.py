"""Store and fetch what `catalog.py` describes. Each thing is a snapshot of one file, with the tags of `tags.py`."""

from __future__ import annotations

import collections
import contextlib
import re
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import IO, Final, TypeVar
from urllib.parse import quote

import msgspec

from raftctl.backup.catalog import AnyStored, Base, Catalog, Copy, History, Segment, ServerSettings, Verification
from raftctl.backup.programs import Child, Stream, Tick, in_memory, require_room
from raftctl.backup.restic import RepositoryError, Restic
from raftctl.backup.tags import from_tags, tags_of
from raftctl.cluster.codec import from_json, to_json
from raftctl.member_files.backup import BackupSettings
from raftctl.waiting import Deadline

S = TypeVar("S", History, Copy, Base, Segment, ServerSettings, Verification)
T = TypeVar("T")

LOCK_SECONDS: Final = 1800.0  # how long to wait for somebody's maintenance
DEAD_LOCK_SECONDS: Final = 400.0  # a living restic replaces its lock every 300 s
MAINTENANCE_STALL_SECONDS: Final = 900.0  # it deletes files and walks trees, which moves few bytes
_REPACK: Final = "4G"  # at most, in one run: the archive waits meanwhile
_AT_ONCE: Final = 500  # tags in one argument, and snapshots in one call
# Release 1.2.0 takes a kind that it does not know for damage. So these have another tag, which it does not ask for.
_NOTES: Final = {ServerSettings: "settings.json", Verification: "verification.json"}
_FILES: Final = {History: "history.json", Copy: "data.tar", Base: "base.json", Segment: "binlog", **_NOTES}
_SKIPPED: Final = re.compile(r"Ignoring|could not load snapshot")  # restic only warns, and exits with 0


class _Snapshot(msgspec.Struct):
    id: str
    tags: tuple[str, ...] = ()


class Repository:
    """One cluster's part of the repository. Other snapshots are never touched. Calls raise RaftctlError."""

    def __init__(self, settings: BackupSettings, scratch: Path) -> None:
        self.restic = Restic(settings, scratch)
        self._scratch = scratch
        self._own = f"raftctl={quote(settings.cluster, safe='')}"
        self._notes = self._own.replace("=", "-notes=", 1)

    def catalog(self) -> Catalog:
        """A snapshot may be forgotten while restic reads it, so only a second failure counts."""
        try:
            if (catalog := self._listed()).is_whole:
                return catalog
        except RepositoryError as error:
            if error.reason != "repository":
                raise
        return self._listed()

    def _listed(self) -> Catalog:
        output = self.restic.run(
            "read", "--no-lock", "snapshots", "--json", f"--tag={self._own}", f"--tag={self._notes}"
        )
        snapshots: list[_Snapshot] | None = from_json(output, list[_Snapshot] | None)
        stored = [from_tags(one.id, one.tags) for one in snapshots or ()]
        return Catalog(filter(None, stored), is_whole=all(stored) and not _SKIPPED.search(self.restic.warnings))

    # --- writing ---------------------------------------------------------------------------------------

    def put(self, stored: S, content: Stream | None = None, tick: Tick = lambda: None) -> S:
        """Store `content` from its present offset on, or else a description. Return `stored` with its snapshot."""
        tags = [self._notes if type(stored) in _NOTES else self._own, *tags_of(stored)]
        options = [f"--tag={','.join(tags[at : at + _AT_ONCE])}" for at in range(0, len(tags), _AT_ONCE)]
        options += ["--json", "--force", "--stdin", f"--stdin-filename={_FILES[type(stored)]}"]
        with in_memory(to_json(stored)) as description:
            # restic locks the repository before it reads anything.
            source = description if content is None else content
            store = partial(self.restic.run, "write to", "backup", *options, stdin=source, tick=tick)
            output = self._despite_locks(store, LOCK_SECONDS, tick, ends_dead_locks=True)
        snapshot = msgspec.json.decode(output.splitlines()[-1])["snapshot_id"]
        if isinstance(stored, Copy) and len(snapshot) < 64:  # restic 0.14 shortens it
            snapshot = next(one.snapshot for one in self.catalog().stored if one.snapshot.startswith(snapshot))
        return msgspec.structs.replace(stored, snapshot=snapshot)

    def forget(self, unwanted: Sequence[AnyStored], *, patience_seconds: float) -> None:
        for at in range(0, len(unwanted), _AT_ONCE):
            self._maintain("clean", patience_seconds, "forget", *(one.snapshot for one in unwanted[at : at + _AT_ONCE]))

    def prune(self, *, patience_seconds: float) -> None:
        """Free the space of forgotten snapshots, and check that all that the others need exists."""
        self._maintain("prune", patience_seconds, "prune", f"--max-repack-size={_REPACK}")
        self._maintain("verify", patience_seconds, "check")

    def _maintain(self, what: str, patience_seconds: float, *arguments: str) -> None:
        stall = MAINTENANCE_STALL_SECONDS if patience_seconds else 0.0
        self._despite_locks(partial(self.restic.run, what, *arguments, stall_seconds=stall), patience_seconds)

    def _despite_locks(
        self, work: Callable[[], T], seconds: float, tick: Tick = lambda: None, *, ends_dead_locks: bool = False
    ) -> T:
        """restic's `unlock` removes the locks of this host's dead processes, but those of others only after 30 minutes.

        `ends_dead_locks` is for work that only an exclusive lock keeps out, so there is no other lock to harm."""
        locks, unchanged, deadline = b"", Deadline(DEAD_LOCK_SECONDS), Deadline(seconds)
        while True:
            try:
                return work()
            except RepositoryError as error:
                if error.reason != "locked" or deadline.has_passed:
                    raise
            self.restic.run("unlock", "unlock")
            before, locks = locks, self.restic.run("read", "--no-lock", "list", "locks").strip()
            if not locks or set(before.split()) != set(locks.split()):
                unchanged.restart(DEAD_LOCK_SECONDS)
            elif ends_dead_locks and unchanged.has_passed:
                self.restic.run("unlock", "unlock", "--remove-all")
            else:
                time.sleep(5.0)
            tick()

    # --- reading ---------------------------------------------------------------------------------------

    def start_reading(self, stored: Base | Segment, into: Stream) -> Child:
        """restic checks the hash of all that it reads. End it with `restic.finish`."""
        snapshot, kind = (stored.copy, Copy) if isinstance(stored, Base) else (stored.snapshot, Segment)
        return self.restic.start("--no-lock", "dump", snapshot, f"/{_FILES[kind]}", stdout=into)

    def read_base(
        self, base: Base, sink: Callable[[], contextlib.AbstractContextManager[Stream]], tick: Callable[[float], object]
    ) -> None:
        """Write its tar file to what `sink` opens, anew for each attempt. `tick` gets the share that is done."""
        with sink() as into, self.start_reading(base, into) as restic:
            what = f"read the base backup {base.copy[:8]} from"
            tick(0.0)
            self.restic.finish(restic, what, lambda: tick(min((restic.moved("w") or 0) / max(base.bytes, 1), 1.0)))

    def fetch(self, segments: Sequence[Segment], tick: Tick = lambda: None) -> Iterator[IO[bytes]]:
        """Yield each segment as a temporary file, and fetch the next one meanwhile. It may have grown since."""
        with contextlib.ExitStack() as stack:
            under_way: collections.deque[tuple[contextlib.ExitStack, IO[bytes], Child]] = collections.deque()
            for at, segment in enumerate(segments):
                for one in segments[at + len(under_way) : at + 2]:
                    require_room(self._scratch, one.bytes)
                    its = stack.enter_context(contextlib.ExitStack())
                    file = its.enter_context(tempfile.TemporaryFile(dir=self._scratch))
                    under_way.append((its, file, its.enter_context(self.start_reading(one, file))))
                its, ready, child = under_way.popleft()
                with its:
                    self._complete(segment, ready, child, tick)
                    yield ready

    def _complete(self, segment: Segment, file: IO[bytes], child: Child, tick: Tick) -> None:
        what = f"read the segment {segment.snapshot[:8]} from"
        try:
            self.restic.finish(child, what, tick)
        except RepositoryError:  # maintenance may have replaced the snapshot, or moved its data
            file.truncate(0)
            file.seek(0, 2)
            with self.start_reading(self.catalog().grown(segment), file) as again:
                self.restic.finish(again, what, tick)
        if file.seek(0, 2) < segment.bytes:
            raise RepositoryError(f"the segment {segment.snapshot[:8]} is incomplete", reason="repository")
