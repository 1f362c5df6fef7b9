"""Plan the changes to one mysqld. No I/O.

The DBA's values stay unless safety needs another one. What SET GLOBAL can change needs no restart."""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

from raftctl.bootstrap.checks.startup import Startup
from raftctl.bootstrap.install import mysqld_options
from raftctl.bootstrap.install.mysqld_options import is_own, same
from raftctl.cluster.state import Engine
from raftctl.inventory.model import InventoryHost
from raftctl.mysql.connection.version import ServerVersion
from raftctl.mysql.kept_settings import IN_FORCE, NEVER_PERSISTED
from raftctl.mysql.option_files import current_name
from raftctl.mysql.profile import profile_for
from raftctl.mysql.replication.existing_setup import CURRENT_NAMES, FORMER_PLUGINS, RunState
from raftctl.mysql.requirements.access import LOOPBACK, is_loopback_only
from raftctl.mysql.server_config import Setting, When, member_settings

RESTARTS: Final = (When.RESTART_LATER, When.RESTART_REPLICA, When.RESTART)
_SWITCHED: Final = frozenset(
    {"read_only", "super_read_only", "sync_relay_log", "rpl_semi_sync_source_enabled", "rpl_semi_sync_replica_enabled"}
)
_DEFAULT_SERVER_ID: Final = "1"


class Server(NamedTuple):
    """A mysqld as it was found. `addresses`: its host's, if it listens only on loopback. `has_vip`: of the cluster."""

    host: InventoryHost
    startup: Startup
    state: RunState
    addresses: Sequence[str] = ()
    has_vip: bool = False

    @property
    def version(self) -> ServerVersion:
        return ServerVersion.parse(self.state.variables["version"])

    def options(self, *, own: bool) -> dict[str, str]:
        """Return the options in raftctl's file, or all others."""
        return {option.name: option.value for option in self.startup.options(self.version) if is_own(option) == own}


class Change(NamedTuple):
    name: str
    old: str
    new: str
    when: When
    why: str = ""

    def __str__(self) -> str:
        return f"{self.name}: {self.old or '(none)'} -> {self.new}"


class FileChange(NamedTuple):
    path: str
    old: bytes | None
    new: bytes

    def __repr__(self) -> str:
        return f"FileChange({self.path!r})"  # option files may contain passwords


class ServerPlan(msgspec.Struct, frozen=True, kw_only=True):
    """What changes on one mysqld."""

    server: Server
    settings: tuple[Setting, ...]  # in raftctl's option file
    option_file: str
    files: tuple[FileChange, ...]
    changes: tuple[Change, ...]
    unpersist: tuple[str, ...]  # persisted values would override every option file
    plugins: frozenset[str]  # those that it has afterwards
    restart: bool

    @property
    def online(self) -> dict[str, str]:
        return {change.name: change.new for change in self.changes if change.when is When.ONLINE}

    @property
    def needs_restart(self) -> tuple[Change, ...]:
        return tuple(change for change in self.changes if change.when in RESTARTS)

    @property
    def pending(self) -> tuple[Change, ...]:
        """The changes that wait for a restart at the DBA's choice."""
        return () if self.restart else self.needs_restart

    @property
    def replaces_plugins(self) -> bool:
        return bool(self.server.state.plugins - self.plugins)

    @property
    def lines(self) -> list[str]:
        """The plan as text. Empty if nothing is to be done."""
        state, lines = self.server.state, []
        for file in self.files:
            what = "written" if file.path == self.option_file else "changed"
            lines.append(f"{file.path} {what}{''.join(_edits(file)) if what == 'changed' else ''}")
        lines += [f"{one}, {self._moment(one)}" for one in self.changes if self.files or one not in self.pending]
        lines += [f"RESET PERSIST {name}: it was {state.persisted[name]}" for name in self.unpersist]
        former = sorted(state.plugins - self.plugins)
        lines += [f"plugin {name} -> {CURRENT_NAMES[name]}, with the same values" for name in former]
        replacing = {CURRENT_NAMES[name] for name in former}
        if added := sorted(self.plugins - state.plugins - replacing):
            lines.append(f"plugins loaded: {', '.join(added)}")
        if self.restart:
            lines.append(f"mysqld restarted for {', '.join(change.name for change in self.needs_restart)}")
        return lines

    def _moment(self, change: Change) -> str:
        if change.when is When.ONLINE or change.name in IN_FORCE:
            return "at once"
        if change.name in _SWITCHED:
            return "whenever mysqld starts; then the controller switches it"
        return "with the restart" if self.restart else "at the next start"


def _edits(file: FileChange) -> Iterator[str]:
    """Describe how one of the DBA's files changes, without quoting any other line."""
    old = set((file.old or b"").splitlines())
    for line in file.new.splitlines():
        if line not in old and line.strip() and not line.startswith(b"#"):
            yield f"; new line `{line.decode(errors='replace').strip()}`"


def server_ids(servers: Sequence[Server], cluster_id: str, *, taken: Collection[str] = ()) -> dict[str, str]:
    """Choose each server's server_id. It keeps its own, unless an earlier one of `servers` has the same.

    MySQL's default is replaced on a server that has written nothing: the next replica would come with the same."""
    chosen: dict[str, str] = {}
    for server in servers:
        variables = server.state.variables
        is_set = "server_id" in {*server.options(own=True), *server.options(own=False), *server.state.dynamic}
        is_idle_default = variables["server_id"] == _DEFAULT_SERVER_ID and not is_set and not variables["gtid_executed"]
        keeps = variables["server_id"] not in ("0", *taken, *chosen.values()) and not is_idle_default
        name = server.host.name
        chosen[name] = variables["server_id"] if keeps else str(mysqld_options.server_id(cluster_id, name))
    return chosen


def plan_server(server: Server, *, engine: Engine, server_id: str, restart_for: Collection[When]) -> ServerPlan:
    """Plan the changes. mysqld is restarted only for a change of a kind in `restart_for`.

    Raises RefusedError if no option file can give mysqld its settings."""
    state, version = server.state, server.version
    ours, theirs = server.options(own=True), server.options(own=False)
    settings = _chosen(_wanted(server, engine, server_id, ours, theirs), state, ours, theirs)
    files = mysqld_options.plan_files(server.startup, version, settings)
    enforced = [setting for setting in settings if not _is_overridden(setting, state, ours)]
    changes = [*_changes(enforced, state, ours), *_given_back(settings, state, ours, theirs)]
    values = {setting.variable: setting.value for setting in enforced} | {"server_id": server_id}
    return ServerPlan(
        server=server,
        settings=tuple(settings),
        option_file=next(iter(files)),
        files=tuple(
            FileChange(path, server.startup.files.get(path), new)
            for path, new in files.items()
            if new != server.startup.files.get(path)
        ),
        changes=tuple(changes),
        unpersist=tuple(name for name, value in sorted(state.persisted.items()) if _is_in_the_way(name, value, values)),
        plugins=(state.plugins - FORMER_PLUGINS.keys()) | frozenset(profile_for(engine).plugins),
        restart=any(change.when in restart_for for change in changes),
    )


def _is_overridden(setting: Setting, state: RunState, ours: Mapping[str, str]) -> bool:
    """Whether a persisted value that will do, as from `config set`, has replaced an earlier correction."""
    name, accepts = setting.variable, setting.accepts
    if accepts is None or name not in ours or name not in state.persisted:
        return False
    return accepts(state.persisted[name]) and accepts(state.variables.get(name, setting.value))


def _is_in_the_way(name: str, value: str, wanted: Mapping[str, str]) -> bool:
    is_former = name.startswith(tuple(FORMER_PLUGINS))
    return is_former or name in NEVER_PERSISTED or not same(wanted.get(current_name(name), value), value)


def _wanted(
    server: Server, engine: Engine, server_id: str, ours: Mapping[str, str], theirs: Mapping[str, str]
) -> list[Setting]:
    """Return all settings of a member, with the values for this server."""
    host, variables = server.host, server.state.variables
    listens = bool(variables["admin_address"])
    listed = member_settings(
        version=server.version,
        server_id=int(server_id),
        report_host=host.address,
        report_port=host.mysql_port,
        admin_port=int(
            ours.get("admin_port") or (variables["admin_port"] if listens else server.startup.free_admin_port)
        ),
        engine_options=profile_for(engine).options,
    )
    listed += profile_for(engine).address_options(host.address)
    bound = variables["bind_address"]
    if "bind_address" in ours or (is_loopback_only(bound) and host.address not in LOOPBACK):
        value = ",".join([bound, *server.addresses]) if is_loopback_only(bound) else bound
        why = "the other members can connect"
        if server.has_vip:  # mysqld cannot name an address that the host lacks at its start
            value, why = "*", "the other members can connect, and applications at the VIP"
        listed += [Setting("bind_address", value, why, When.RESTART, outlives=True)]
    # A later setting replaces an earlier one. With other names for its logs, mysqld would not find the old ones.
    settings = {(s.variable, s.value if s.name == "plugin_load_add" else ""): s for s in listed}
    for name in ("log_bin", "relay_log"):
        if path := variables.get(f"{name}_basename"):
            is_inside = posixpath.normpath(variables["datadir"]) == posixpath.dirname(path)
            value = ours.get(name) or (posixpath.basename(path) if is_inside else path)
            settings[name, ""] = settings[name, ""]._replace(value=value, when=When.NEXT_START, is_default=False)
            if theirs.get(name, "") not in ("", "ON", "OFF") and name not in ours:
                del settings[name, ""]
    if theirs.get("server_id") == server_id == variables["server_id"]:
        del settings["server_id", ""]
    return list(settings.values())


def _chosen(
    settings: Sequence[Setting], state: RunState, ours: Mapping[str, str], theirs: Mapping[str, str]
) -> list[Setting]:
    """Return the settings for raftctl's file: not those for which the DBA's value will do."""
    persisted = {current_name(name) for name in state.persisted}

    def is_needed(setting: Setting) -> bool:
        name = setting.variable
        is_theirs = bool(theirs.get(name)) or (name in (*persisted, *state.dynamic) and name not in ours)
        if setting.is_default and not is_theirs:
            return True
        if setting.accepts is None:
            return not setting.is_default
        if name in ours:  # the server's value may be right only because of raftctl's file
            return not (setting.is_default and setting.accepts(theirs.get(name, setting.value)))
        returns = name in state.dynamic and not setting.accepts(theirs.get(name, setting.value))  # at the next start
        return returns or not setting.accepts(state.variables.get(name, setting.value))

    def lasting(setting: Setting) -> Setting:
        is_theirs = setting.variable in theirs and same(theirs[setting.variable], setting.value)
        return setting._replace(outlives=False) if is_theirs else setting

    return [lasting(setting) for setting in settings if is_needed(setting)]


def _changes(settings: Sequence[Setting], state: RunState, ours: Mapping[str, str]) -> Iterator[Change]:
    """Compare the settings with the running server."""
    for setting in settings:
        name, old = setting.variable, state.variables.get(setting.variable)
        is_log_name = name == "relay_log" or (name == "log_bin" and old == "ON")
        if old is None or is_log_name or same(old, setting.value):
            continue
        # Once these are in the file, the controller or the DBA may give the running server another value.
        is_free = setting.when is When.NEXT_START or (setting.when is When.ONLINE and setting.is_default)
        if not (is_free and ours.get(name) == setting.value):
            yield Change(name, old, setting.value, setting.when, setting.why)


def _given_back(
    settings: Sequence[Setting], state: RunState, ours: Mapping[str, str], theirs: Mapping[str, str]
) -> Iterator[Change]:
    """Name the values that raftctl's file has set so far, and now leaves to the DBA."""
    for name in sorted(ours.keys() - {setting.variable for setting in settings}):
        if name in state.variables and name not in ("port", "socket") and not same(theirs.get(name, ""), ours[name]):
            yield Change(name, ours[name], theirs.get(name) or "MySQL's default", When.NEXT_START)
