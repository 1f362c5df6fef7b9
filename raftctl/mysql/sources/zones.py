"""Whether a member converts times as the source does. A zone is known by its offsets, not by its name. Only reads."""

from __future__ import annotations

import datetime as dt
import functools
import re
import zoneinfo
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from raftctl.errors import MySQLError
from raftctl.mysql.connection.client import Connection, temporarily
from raftctl.mysql.connection.variables import column, read
from raftctl.mysql.sources.differences import Difference, listed
from raftctl.mysql.sources.expressions import STATEMENT, Definition, Expressions, Generated, names, tokens
from raftctl.mysql.table_definitions import TableName, quoted

Offsets = tuple[int, ...]  # in minutes, at each of _MOMENTS; none for an unknown zone

UTC, SYSTEM = "+00:00", "SYSTEM"
_MOMENTS: Final = tuple(dt.datetime(2000, 1, 1, tzinfo=dt.UTC) + dt.timedelta(days) for days in range(0, 13800, 45))
_OFFSETS: Final = "SELECT CONCAT_WS(',', {}) FROM (SELECT %s AS zone) AS one".format(  # noqa: S608 (constants)
    ", ".join(f"TIMESTAMPDIFF(MINUTE, '{at:%F}', CONVERT_TZ('{at:%F}', '{UTC}', zone))" for at in _MOMENTS)
)
_NAMES: Final = "SELECT Name FROM mysql.time_zone_name WHERE Name NOT REGEXP '^(posix|right)/'"
_COMMON: Final = ("UTC", "America/New_York", "Asia/Tokyo", "Europe/Berlin")  # for an account that cannot list the zones
_STRING: Final = r"""(?:_\w+\s*)?['"]([^'"]*)['"]"""
# It matches tokens with spaces between them. A column may have the same name.
_SETS_ZONE: Final = re.compile(
    r"(?i)(?:(?:^|; |\b(?:BEGIN|THEN|ELSE|DO|LOOP|REPEAT) )SET |\b(?:SESSION|LOCAL) |@ @ (?:(?:SESSION|LOCAL) \. )?)"
    rf"time_zone (?:: )?= {_STRING}"
)
_LOCAL_TIME: Final = frozenset(
    {"NOW", "SYSDATE", "CURDATE", "CURTIME", "CURRENT_TIMESTAMP", "CURRENT_DATE", "CURRENT_TIME"}
    | {"LOCALTIME", "LOCALTIMESTAMP", "FROM_UNIXTIME", "UNIX_TIMESTAMP", "TIME_ZONE"}
)
_SAMPLE_ROWS: Final = 1000
_LOAD: Final = "On the primary, run `mysql_tzinfo_to_sql /usr/share/zoneinfo | mysql -u root -p mysql`"
_ON_HOSTS: Final = "Give the members' hosts the source's time zone, and run `raftctl restart`"


class Zones:
    """Those of one server. `default`: the zone of a new session. Raises MySQLError."""

    def __init__(self, conn: Connection) -> None:
        self._conn = conn
        self.offsets = functools.cache(self._convert)
        self.default, self.system = str(read(conn, "time_zone")), str(read(conn, "system_time_zone"))

    @functools.cached_property
    def names(self) -> frozenset[str]:
        try:
            return column(self._conn, _NAMES)
        except MySQLError:
            return frozenset(filter(self.offsets, _COMMON))

    def shown(self, zone: str) -> str:
        return f"{SYSTEM} ({self.system})" if zone == SYSTEM else zone

    def _convert(self, zone: str) -> Offsets:
        return tuple(map(int, filter(None, self._conn.scalar(_OFFSETS, (zone,)).split(","))))


def zone_differences(found: Expressions, source: Zones, member: Zones) -> Iterator[Difference]:
    users: dict[str | None, list[Definition]] = defaultdict(list)
    for definition in found.definitions:
        for zone in set(_zones_in(definition)):
            users[zone].append(definition)
    named = {zone: some for zone, some in users.items() if zone is not None and source.offsets(zone)}
    yield from _missing(source, member, named, users[None])
    for zone, some in sorted(named.items()):
        running = [one for one in some if not one.program.is_off]
        if running and member.offsets(zone) not in ((), source.offsets(zone)):
            fix = (
                _ON_HOSTS if zone == SYSTEM else "Load the same release of the zones on both, and run `raftctl restart`"
            )
            what = f"the time zone {source.shown(zone)} of the source has other offsets here"
            yield Difference(what, fix, names(running), is_certain=True)
    yield from _defaults(found, source, member)


def _zones_in(definition: Definition) -> Iterator[str | None]:
    """Yield the zones that it names, and None for one that it computes."""
    program = definition.program
    if program.time_zone:
        yield program.time_zone
    for argument in (one for call in definition.calls if call.name == "CONVERT_TZ" for one in call.arguments[1:]):
        if string := re.fullmatch(_STRING, argument):
            yield SYSTEM if string[1].upper() == SYSTEM else string[1]
        elif not argument.startswith("@@"):
            yield None
    yield from _SETS_ZONE.findall(" ".join(token.text for token in tokens(program.text)))


def _missing(
    source: Zones, member: Zones, named: dict[str, list[Definition]], computing: list[Definition]
) -> Iterator[Difference]:
    """CONVERT_TZ gives NULL for an unknown zone, and no error."""
    lacking = {name.lower() for name in source.names} - {name.lower() for name in member.names}
    lacks_most = 2 * len(lacking) > len(source.names)
    needed = [zone for zone in dict.fromkeys([*named, source.default]) if not member.offsets(zone)]
    users = [one for zone in needed for one in named.get(zone, ())] + (computing if lacking else [])
    if needed:
        what = f"the time zone {listed(needed)} is unknown here"
        if source.default in needed:
            what += ", and each session of the source uses its default zone, which would stop the channel"
    elif lacks_most:
        what = "the source has time zone tables, and the cluster has none or few"
    elif users:
        what = f"only the source knows the time zone {listed(lacking)}"
    else:
        return
    is_certain = bool(needed) or (lacks_most and any(one.program.kind != STATEMENT for one in computing))
    yield Difference(what, _LOAD, names(users), is_certain)


def _defaults(found: Expressions, source: Zones, member: Zones) -> Iterator[Difference]:
    if (offsets := source.offsets(source.default)) != member.offsets(member.default):
        what = f"a session's time zone is {source.shown(source.default)} on the source, but "
        name = source.default if source.default != SYSTEM else _name_for(offsets)
        fix = f"run `raftctl config set mysqld.time_zone={name}`"
        fix = f"{_LOAD}, then {fix}" if name and not member.offsets(name) else fix.replace("run", "Run", 1)
        users = names([one for one in found.definitions if _writes_local_time(one, found)])
        what += f"{member.shown(member.default)} here"
        yield Difference(what, fix if name else _ON_HOSTS, users, is_certain=bool(users))
    elif source.default == SYSTEM and offsets != member.offsets(SYSTEM):
        what = f"the system's time zone is {source.system} on the source, but {member.system} here"
        fix = "Until the cutover, run no ALTER TABLE there that converts or computes times"
        yield Difference(what, fix)


def _writes_local_time(definition: Definition, found: Expressions) -> bool:
    """A TIMESTAMP is read in the session's zone."""
    program = definition.program
    if program.kind in ("view", "event", STATEMENT):  # an event has a zone of its own
        return False
    timestamps = found.timestamps.get(TableName(program.database, program.table), set())
    return not definition.words.isdisjoint(_LOCAL_TIME | timestamps)


def _name_for(offsets: Offsets) -> str:
    """Return a value of `time_zone` with these offsets, "" if this machine knows none."""
    if len(set(offsets)) == 1:
        return "{}{:02}:{:02}".format("-" if offsets[0] < 0 else "+", *divmod(abs(offsets[0]), 60))
    for name in sorted(name for name in zoneinfo.available_timezones() if "/" in name):
        zone = zoneinfo.ZoneInfo(name)
        pairs = zip(_MOMENTS, offsets, strict=True)
        if all(at.astimezone(zone).utcoffset() == dt.timedelta(minutes=offset) for at, offset in pairs):
            return name
    return ""


def loaded_in_local_time(source: Connection, databases: Sequence[str]) -> Callable[[TableName], bool]:
    """Return a function that says whether a table is to be loaded in the default time zone instead of UTC.

    `Generated` expressions need the zone of the session that wrote a row. The first rows tell which one that was.
    If one table needs the default zone, all get it that can. A replica's applier keeps the last zone that an event has
    named, and computes stored columns again with it, but MySQL does not always name the zone for FROM_UNIXTIME."""
    zones = Zones(source)
    if not any(zones.offsets(zones.default)):
        return lambda _: False
    found = Expressions(source, databases)

    def depends_on_zone(one: Generated) -> bool:
        words = {token.word for token in tokens(one.expression)}
        return not words.isdisjoint(_LOCAL_TIME | found.timestamps.get(one.table, set()))

    lead = dict.fromkeys((one.table for one in found.generated if depends_on_zone(one)), 0)  # of the default over UTC
    for one in found.generated:
        if one.stored_in and one.table in lead:
            lead[one.table] += _misfits(source, one, UTC) - _misfits(source, one, zones.default)
    is_needed = any(rows >= 0 for rows in lead.values())
    return lambda table: is_needed and lead.get(table, 0) >= 0


def _misfits(source: Connection, one: Generated, zone: str) -> int:
    differs = f"NOT ({quoted(one.stored_in)} <=> ({one.expression}))"
    rows = f"SELECT {differs} AS differs FROM {'.'.join(map(quoted, one.table))} LIMIT {_SAMPLE_ROWS}"  # noqa: S608
    with temporarily(source, "SET SESSION time_zone = %s", (zone,), (UTC,)):
        return int(source.scalar(f"SELECT SUM(differs) FROM ({rows}) AS sample") or 0)  # noqa: S608 (the source's own)
