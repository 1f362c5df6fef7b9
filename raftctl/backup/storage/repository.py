"""Store and fetch what `stored.py` describes. Each thing is a snapshot of one file, with the tags of `tags.py`."""

from __future__ import annotations

import collections
import contextlib
import logging
import re
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import IO, Final
from urllib.parse import quote

import msgspec

from raftctl.backoff import Backoff
from raftctl.backup.programs import Child, Stream, Tick, in_memory, require_room
from raftctl.backup.storage import latest
from raftctl.backup.storage.catalog import Catalog
from raftctl.backup.storage.restic import RESTIC_ADVISED, RepositoryError, Restic
from raftctl.backup.storage.sealed_file import filling, sealed_file
from raftctl.backup.storage.stored import AnyStored, BackupHistory, Base, Copy, Segment, ServerSettings, Verification
from raftctl.backup.storage.tags import from_tags, tags_of
from raftctl.cluster.codec import from_json, to_json
from raftctl.member_files.backup import BackupSettings
from raftctl.mysql import erasing
from raftctl.waiting import Deadline, Patience

logger = logging.getLogger(__name__)


# A living restic replaces its lock every 5 minutes, which counts as progress. After 30 minutes, a lock is stale.
LOCK_SECONDS: Final = Patience(2400.0)
_LOCKING_SECONDS: Final = 240.0  # a later complaint about a lock is about its renewal
MAINTENANCE_STALL_SECONDS: Final = 900.0  # it deletes files and walks trees, which moves few bytes
_REPACK: Final = "4G"  # at most, in one run: the archive waits meanwhile
_AT_ONCE: Final = 500  # tags in one argument, and snapshots in one call
# In the repository, these kinds have another tag than the rest.
_NOTES: Final = {ServerSettings: "settings.json", Verification: "verification.json"}
_FILES: Final = {BackupHistory: "history.json", Copy: "data.tar", Base: "base.json", Segment: "binlog", **_NOTES}
_SKIPPED: Final = re.compile(r"Ignoring|could not load snapshot")  # restic only warns, and exits with 0
_NO_LOCK: Final = re.compile(r"(Save|List|Load)\(<?lock|unable to create lock|already locked")
_UNINDEXED: Final = r"not found in (?:repository|index|the index)"
_BAD_PACKS: Final = re.compile(r"restic repair packs .*|pack \w+(?: contains|: unexpected file size)|match, want \w+")
_PACK_BYTES: Final = 32 << 20  # twice the usual size


class _Snapshot(msgspec.Struct):
    id: str
    tree: str = ""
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
            if error.reason not in ("repository", "damaged"):
                raise
        return self._listed()

    def _listed(self) -> Catalog:
        snapshots, are_all = self._snapshots(self._own, self._notes)
        stored = [from_tags(listed.id, listed.tags) for listed in snapshots]
        return Catalog(filter(None, stored), is_whole=are_all and all(stored))

    def _snapshots(self, *tags: str) -> tuple[list[_Snapshot], bool]:
        """Return the readable snapshots with one of `tags`, or without `tags` all, and whether none was unreadable.

        Up to 0.19, restic skips a snapshot that it cannot read. Later releases fail, so the others are asked by id."""
        try:
            return self._read_snapshots(f"--tag={tag}" for tag in tags), not _SKIPPED.search(self.restic.warnings)
        except RepositoryError as error:
            unreadable = _unreadable_in(error)
        left, found = sorted(name.decode() for name in self._files("snapshots")), []
        while left := [name for name in left if not name.startswith(unreadable)]:
            try:
                found += self._read_snapshots(left[:_AT_ONCE])
                del left[:_AT_ONCE]
            except RepositoryError as error:
                unreadable = _unreadable_in(error)
                if not any(name.startswith(unreadable) for name in left):
                    raise
        return [one for one in found if not tags or set(tags) & set(one.tags)], False

    def _read_snapshots(self, arguments: Iterable[str]) -> list[_Snapshot]:
        output = self.restic.run("read", "--no-lock", "snapshots", "--json", *arguments)
        snapshots: list[_Snapshot] | None = from_json(output, list[_Snapshot] | None)
        return snapshots or []

    # --- writing ---------------------------------------------------------------------------------------

    def put[S: (BackupHistory, Copy, Base, Segment, ServerSettings, Verification)](
        self, stored: S, content: Stream | None = None, tick: Tick = lambda: None
    ) -> S:
        """Store `content` from its present offset on, or else a description. Return `stored` with its snapshot."""
        tags = [self._notes if type(stored) in _NOTES else self._own, *tags_of(stored)]
        options = [f"--tag={','.join(tags[at : at + _AT_ONCE])}" for at in range(0, len(tags), _AT_ONCE)]
        options += ["--json", "--force", "--stdin", f"--stdin-filename={_FILES[type(stored)]}"]
        with in_memory(to_json(stored)) as description:
            # restic locks the repository before it reads anything.
            source = description if content is None else content
            store = partial(self.restic.run, "write to", "backup", *options, stdin=source, tick=tick)
            output = self._despite_locks(store, LOCK_SECONDS, tick)
        snapshot = msgspec.json.decode(output.splitlines()[-1])["snapshot_id"]
        if isinstance(stored, Copy) and len(snapshot) < 64:  # restic 0.14 shortens it
            snapshot = next(item.snapshot for item in self.catalog().stored if item.snapshot.startswith(snapshot))
        return msgspec.structs.replace(stored, snapshot=snapshot)

    def forget(self, unwanted: Sequence[AnyStored], _: erasing.Clearance, *, patience_seconds: float) -> None:
        for at in range(0, len(unwanted), _AT_ONCE):
            self._maintain(
                "clean", patience_seconds, "forget", *(item.snapshot for item in unwanted[at : at + _AT_ONCE])
            )

    def prune(self, *, patience_seconds: float) -> None:
        """Free the space of forgotten snapshots, and check that all that the others need exists."""
        prune = partial(self._maintain, "prune", patience_seconds, "prune", f"--max-repack-size={_REPACK}")
        try:
            prune()
        except RepositoryError:
            if not re.search(_UNINDEXED, self.restic.warnings):
                raise
            self._forget_lost(patience_seconds)
            prune()
        self._maintain("verify", patience_seconds, "check")

    def _maintain(self, what: str, patience_seconds: float, *arguments: str, tick: Tick = lambda: None) -> None:
        stall = MAINTENANCE_STALL_SECONDS if patience_seconds else 0.0
        work = partial(self.restic.run, what, *arguments, tick=tick, stall_seconds=stall)
        self._despite_locks(work, patience_seconds, tick)

    def _despite_locks[T](self, work: Callable[[], T], seconds: float, tick: Tick) -> T:
        """restic's `unlock` removes the locks of this host's dead processes, and those of others after 30 minutes.

        No lock may go earlier: a `prune` that cannot renew its lock goes on deleting for 22 minutes."""
        deadline, pauses = Deadline(seconds), Backoff(0.5, 10.0)
        while True:
            try:
                return work()
            except RepositoryError as error:
                if error.reason != "locked" or deadline.has_passed:
                    raise
            self.restic.run("unlock", "unlock")
            if locks := self._files("locks"):
                deadline.note(locks)
                time.sleep(pauses.failed())
            tick()

    def _files(self, kind: str) -> set[bytes]:
        return set(self.restic.run("read", "--no-lock", "list", kind).split())

    # --- repairing -------------------------------------------------------------------------------------

    def repair(self, tick: Tick = lambda: None) -> None:
        """Read the whole repository, and take all that is damaged out of the index, so that restic stores it anew.

        No snapshot changes: one that lacks data is whole again once a later one has brought the same data."""
        can_salvage = self.restic.version() >= RESTIC_ADVISED
        try:
            if can_salvage:  # a new index would drop the whole of a truncated pack
                self._salvage(_packs_in(self._check(tick)), tick)
            self._reindex(LOCK_SECONDS, tick)
            packs = _packs_in(report := self._check(tick, "--read-data"))
            if packs and not can_salvage:
                hint = "install restic 0.17 or later, or run `raftctl backup expire --repair` on a machine that has it"
                raise _irreparable(f"this restic cannot repair the damaged pack {packs[0]}", hint)
            self._salvage(packs, tick)
        except RepositoryError as error:
            if error.reason != "append-only":
                raise
            hint = "run `raftctl backup expire --repair` with a --repository or an --env-file that may delete"
            raise _irreparable("it forbids deleting", hint) from None
        if found := re.search(r"<snapshot/(\w+)>.*invalid data returned", report):
            raise _irreparable("a snapshot's own file is damaged", f"delete the repository's snapshots/{found[1]}*")

    def _check(self, tick: Tick, *options: str) -> str:
        """Return restic's complaints. It takes no lock, so they may include what has changed meanwhile."""
        try:
            self._maintain("verify", LOCK_SECONDS, "--no-lock", "check", *options, tick=tick)
        except RepositoryError as error:
            if error.reason != "damaged":
                raise
        return self.restic.warnings

    def _reindex(self, patience_seconds: float, tick: Tick = lambda: None) -> None:
        command = ("repair", "index") if self.restic.version() >= RESTIC_ADVISED else ("rebuild-index",)
        self._maintain("repair", patience_seconds, "--no-cache", *command, tick=tick)

    def _salvage(self, packs: Sequence[str], tick: Tick) -> None:
        """restic first copies each pack to its working directory, and fails if the copy exists or the pack does not."""
        existing = self._files("packs") if packs else set()
        packs = [pack for pack in packs if pack.encode() in existing]
        for at in range(0, len(packs), 20):
            for copy in self._scratch.glob("pack-*"):
                copy.unlink()
            require_room(self._scratch, len(some := packs[at : at + 20]) * _PACK_BYTES)
            self._maintain("repair", LOCK_SECONDS, "--no-cache", "repair", "packs", *some, tick=tick)

    def _forget_lost(self, patience_seconds: float) -> None:
        """restic prunes nothing while a snapshot lacks data. Give up those that a later, whole base has not healed."""
        self._reindex(patience_seconds)  # perhaps only the index is lost
        catalog = self.catalog()
        trees = tuple(re.findall(rf"error for tree (\w+):\n.*{_UNINDEXED}", self._check(lambda: None)))
        broken = {listed.id for listed in self._snapshots()[0] if listed.tree.startswith(trees)}
        whole = [base for base in catalog.bases() if base.copy not in broken]
        # The base backup of a drill does not replace that of production.
        clusters = map(catalog.of_same_cluster, latest.candidates(catalog))
        newest = (max((base.at for base in whole if base.history in own), default=0.0) for own in clusters)
        whole_at = min(newest, default=0.0)
        lost: list[AnyStored] = []
        for item in (item for item in catalog.stored if item.snapshot in broken):
            if not isinstance(item, Copy | Segment):  # its tags say all
                self.put(msgspec.structs.replace(item, snapshot=""))  # type: ignore[type-var]
            elif (item.at if isinstance(item, Copy) else item.to) >= whole_at:
                continue
            logger.warning("the snapshot %s has lost data, and is removed", item.snapshot[:8])
            lost.append(item)
        self.forget(lost, erasing.clear(erasing.NOTHING), patience_seconds=patience_seconds)  # none can be read

    # --- reading ---------------------------------------------------------------------------------------

    def _start_reading(self, stored: Base | Segment, into: Stream, *options: str) -> Child:
        """restic checks the hash of all that it reads."""
        snapshot, kind = (stored.copy, Copy) if isinstance(stored, Base) else (stored.snapshot, Segment)
        return self.restic.start(*options, "dump", snapshot, f"/{_FILES[kind]}", stdout=into)

    def _despite_pruning(self, read: Callable[[], object]) -> None:
        """To a reader without a lock, data that `prune` has moved look lost. But then an index file has gone, too."""
        index = self._files("index")
        while True:
            try:
                read()
            except RepositoryError as error:
                if error.reason != "damaged":
                    raise
                before, index = index, self._files("index")
                if before <= index:
                    raise
            else:
                return

    def read_base(
        self, base: Base, sink: Callable[[], contextlib.AbstractContextManager[Stream]], tick: Callable[[float], object]
    ) -> None:
        """Write its tar file to what `sink` opens, anew for each attempt. `tick` gets the share that is done.

        restic cannot resume, so a shared lock keeps `prune` away. If there is none to be had at once, do without."""

        def read(*options: str) -> None:
            locking = Deadline(_LOCKING_SECONDS)

            def look() -> object:
                if not (options or locking.has_passed) and _NO_LOCK.search(restic.errors):
                    raise RepositoryError("cannot lock the repository", reason="locked")
                return tick(min((restic.moved("w") or 0) / max(base.bytes, 1), 1.0))

            with sink() as into, self._start_reading(base, into, "--no-cache", *options) as restic:
                tick(0.0)
                self.restic.finish(restic, f"read the base backup {base.copy[:8]} from", look, needs_all=True)

        try:
            read()
        except RepositoryError as error:
            if error.reason == "damaged":
                self.restic.identity()  # files are also missing from a directory that is no longer mounted
            if error.reason != "locked" and not re.search(r"\block\b", " ".join(error.causes)):
                raise
            self._despite_pruning(partial(read, "--no-lock"))

    def read_segment(self, segment: Segment, file: IO[bytes], tick: Tick = lambda: None) -> None:
        """Replace the content of `file` with that of exactly this snapshot."""
        with self._fetching(segment, file, tick) as finish:
            finish()

    @contextlib.contextmanager
    def _fetching(self, segment: Segment, file: IO[bytes], tick: Tick) -> Iterator[Callable[[], None]]:
        """Begin to read it into `file`. Yield a function that waits for the end."""

        def look() -> object:
            pump.check()
            return tick()

        def finish() -> None:
            try:
                self.restic.finish(restic, f"read the segment {segment.snapshot[:8]} from", look, needs_all=True)
            finally:
                restic.end()
                pump.finish()
            pump.check()

        with filling(file) as pump, self._start_reading(segment, pump.end, "--no-lock") as restic:
            yield finish

    def fetch(self, segments: Sequence[Segment], tick: Tick = lambda: None) -> Iterator[IO[bytes]]:
        """Yield each segment as a temporary file, and fetch the next one meanwhile. It may have grown since."""
        with contextlib.ExitStack() as stack:
            under_way: collections.deque[tuple[contextlib.ExitStack, IO[bytes], Callable[[], None]]]
            under_way = collections.deque()
            for at, segment in enumerate(segments):
                for coming in segments[at + len(under_way) : at + 2]:
                    require_room(self._scratch, coming.bytes)
                    its = stack.enter_context(contextlib.ExitStack())
                    file = its.enter_context(sealed_file(self._scratch))
                    under_way.append((its, file, its.enter_context(self._fetching(coming, file, tick))))
                its, ready, finish = under_way.popleft()
                with its:
                    self._complete(segment, ready, finish, tick)
                    yield ready

    def _complete(self, segment: Segment, file: IO[bytes], finish: Callable[[], None], tick: Tick) -> None:
        try:
            finish()
        except RepositoryError:  # maintenance may have replaced the snapshot, or moved its data
            self._despite_pruning(lambda: self.read_segment(self.catalog().grown(segment), file, tick))
        if file.seek(0, 2) < segment.bytes:
            raise RepositoryError(f"the segment {segment.snapshot[:8]} is incomplete", reason="damaged")


def _unreadable_in(error: RepositoryError) -> str:
    """Return the start of the id of the snapshot on which restic has failed. Raises any other `error` again."""
    found = re.search(r"failed to load snapshot ([0-9a-f]{8})", " ".join(error.causes))
    if found is None or error.reason != "damaged":
        raise error
    return found[1]


def _packs_in(report: str) -> list[str]:
    return sorted(set(re.findall(r"\b[0-9a-f]{64}\b", " ".join(_BAD_PACKS.findall(report)))))


def _irreparable(why: str, hint: str) -> RepositoryError:
    return RepositoryError("cannot repair the repository", reason="irreparable", causes=[why], hint=hint)
