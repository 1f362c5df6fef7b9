"""Write for a cluster whose version has not risen, so that 1.5.0 can be a peer and can be installed again.

A dead member blocks the rise, so everything that such a cluster could do with 1.5.0 must still work. Only what would
have raised its version is refused. The next release has another predecessor, and replaces this module."""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster import history
from raftctl.cluster.codec import pack, unpack
from raftctl.cluster.commands import Motive, Rejection
from raftctl.cluster.state import ClusterState, OutsideSource, Settings, SourceLogin
from raftctl.cluster.versions import wrap
from raftctl.migrations.log import phrases, seeding
from raftctl.migrations.log.version5 import commands as old
from raftctl.migrations.log.version5.settings import version_for

# 1.5.0 stores the entry of the history that these commands give, and reads the fact from there.
_RECORDED: Final = (c.AcceptLoss, c.AcceptRebuild, c.CancelRebuild, c.AnnounceStop, c.EndStop, c.PreferZone)
# It reads these fields from an author or a reason, and `chosen` from the values that the entry changes. Any other field
# that it lacks must have its default.
_IN_WORDS: Final = frozenset(
    {"motive", "takes_back", "is_accepted", "from_primary", "is_cancelled", "becomes_passive", "in_one_zone", "chosen"}
    | {"lacks_rows"}  # only `why` tells it
)


def snapshot(state: ClusterState) -> bytes:
    return wrap(seeding.seeded(seeding.as_old(state), state), state.cluster_version)


def steps_of(state: ClusterState, command: c.AnyCommand) -> tuple[c.AnyCommand, ...]:
    if isinstance(command, c.BeginFailover) and command.accepts_loss:
        return replace(command, accepts_loss=False, loss=""), command.acceptance(state.epoch + 1)
    return (command,)


def entry(state: ClusterState, command: c.AnyCommand) -> bytes | Rejection:
    written = as_record(state, command) if isinstance(command, _RECORDED) else _in_words(state, command)
    try:
        known: old.AnyCommand = unpack(pack(written), old.AnyCommand)
    except msgspec.ValidationError:  # a command or a value that 1.5.0 lacks
        return Rejection.NEEDS_UPGRADE
    needs = known.needs_version
    if isinstance(known, old.ChangeSettings):
        needs = version_for(seeding.as_old(state), known.settings)
    if needs > state.cluster_version or _says_more(written, known):
        return Rejection.NEEDS_UPGRADE
    return wrap(known, state.cluster_version)


def as_record(state: ClusterState, command: c.AnyCommand) -> c.Record:
    """Return the entry of the history that `command` would give. A member asks a leader of 1.5.0 for this."""
    told = history.entry_of(state, state, command, 0)
    by = _person(told.by) if isinstance(command, c.AcceptRebuild) else told.by
    return c.Record(
        at_ms=told.at_ms, by=by, kind=told.kind, member=told.member, epoch=told.epoch, why=told.why, detail=told.detail
    )


def _in_words(state: ClusterState, command: c.AnyCommand) -> c.AnyCommand:
    """Put the fields that 1.5.0 reads from the history where it looks, if the planner's own words may not do that."""
    match command:
        case c.BeginSwitchover(motive=Motive.REQUESTED):
            return replace(command, by=_person(command.by))
        case c.BeginSwitchover(motive=Motive.SLOW_PRIMARY):
            return replace(command, by=phrases.BY_WHEN_SLOW)
        case c.BeginSwitchover() if command.by != phrases.BY_PLANNED_STOP.format(state.primary):
            return replace(command, by=phrases.BY_RAFTCTL)
        case c.BeginRebuild():
            why = command.why.removesuffix(phrases.FROM_PRIMARY) + phrases.FROM_PRIMARY * command.from_primary
            return replace(command, by=_person(command.by) if command.is_accepted else phrases.BY_RAFTCTL, why=why)
        case c.CompleteRebuild(is_cancelled=True):
            return replace(command, by=phrases.BY_CANCELLATION)
        case c.ChangeSettings():
            return replace(command, by=phrases.BY_RAFTCTL if command.takes_back else _person(command.by))
        case c.NoteDeliveries():  # only its details have the marks, so they must not be shortened
            return replace(as_record(state, command), detail=phrases.as_detail(command.marks))
        case c.AddMember():
            return replace(command, by=_person(command.by))
        case _:
            return command


def _person(by: str) -> str:
    return "unknown" if by in (phrases.BY_RAFTCTL, phrases.BY_WHEN_SLOW) else by


def _says_more(value: msgspec.Struct, known: msgspec.Struct) -> bool:
    """Whether 1.5.0 would overlook a field of `value`. Its state would then differ from the other members'."""
    for field in msgspec.structs.fields(value):
        given = getattr(value, field.name)
        if field.encode_name in known.__struct_encode_fields__:
            if isinstance(given, Settings | OutsideSource | SourceLogin) and _says_more(
                given, getattr(known, field.name)
            ):
                return True
        elif field.name not in _IN_WORDS and given != _default(field):
            return True
    return False


def _default(field: msgspec.structs.FieldInfo) -> object:
    return field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()
