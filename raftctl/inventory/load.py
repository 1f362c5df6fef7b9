"""Read an inventory, check it, and return it as an `Inventory`. Show and change settings under their names there."""

from __future__ import annotations

import contextlib
import functools
import gc
import ipaddress
import math
import os
import re
import shlex
from collections.abc import Callable, Iterator, Mapping
from fractions import Fraction
from pathlib import Path
from typing import Any, NamedTuple

import msgspec

from raftctl import presence
from raftctl.cluster.names import LABEL, NAME_RULE, is_valid
from raftctl.cluster.rules.membership import PRIORITY_MAX, ZONE_LENGTH_MAX
from raftctl.cluster.settings.defaults import USUAL, default_heartbeat
from raftctl.cluster.settings.timers import ELECTION_TIMEOUT_MIN, HEARTBEAT_INTERVAL_MIN, times_of, with_times
from raftctl.cluster.settings.variables import PREFIX
from raftctl.cluster.settings.vip import INTERFACE_NAME, parse_address
from raftctl.cluster.state import BANDWIDTH_MAX, DEFAULT_ENGINE, GRACE_SECONDS_MAX, Engine, MemberRole, Settings
from raftctl.durations import format_duration
from raftctl.errors import UsageError
from raftctl.inventory import isolation, mistakes, model
from raftctl.inventory.ansible import is_safe
from raftctl.inventory.backup_settings import backup_settings, written_backup
from raftctl.inventory.checksum_settings import checksum_settings
from raftctl.inventory.fields import SETTINGS_HINT, Fields, fault, filled, is_unset, mapping, suggestion
from raftctl.inventory.group_faults import faults_of_groups
from raftctl.inventory.group_settings import CHANGEABLE, group_settings, refuse_group_setting
from raftctl.inventory.groups import FOR_ANCHORS, GroupTree, Origin
from raftctl.inventory.limits import MEMBERS_MAX
from raftctl.inventory.model import (
    AdminLogin,
    ClusterInventory,
    ConnectionType,
    FaultyCluster,
    Inventory,
    InventoryHost,
    SSHAccess,
)
from raftctl.inventory.mysqld_settings import changed_variables, hint_for_variable, mysqld_settings, unset_variables
from raftctl.inventory.notify_settings import masked, notify_settings
from raftctl.inventory.publish_settings import publish_settings, written_publish
from raftctl.inventory.sources import read_inventory
from raftctl.inventory.ssh_access import ssh_access
from raftctl.inventory.yaml_file import Repeats, parse_yaml

# The settings that `raftctl config` can change: name in the inventory -> field of Settings.
SETTINGS = {
    "durability": "durability",
    "durability_policy": "durability_policy",
    "acknowledge_from": "acknowledge_from",
    "failover.automatic": "failover_automatic",
    "failover.cooldown": "failover_cooldown",
    "failover.prefer_zone": "failover_prefer_zone",
    "failover.max_outage": "max_outage",
    "failover.fast_catch_up": "fast_catch_up",
    "failover.when_slow": "when_slow",
    "switchover.grace": "switchover_grace",
    "rebuild.max_bandwidth": "rebuild_max_bandwidth",
    "witness.max_log": "witness_max_log",
    "checksum.schedule": "checksum_schedule",
    "checksum.ignore": "checksum_ignore",
    "raft.election_timeout": "election_timeout",
    "raft.heartbeat_interval": "heartbeat_interval",
    "vip.address": "vip_address",
    "vip.interface": "vip_interface",
}
GROUP_SETTINGS = {f"group.{name}": f"group_{name}" for name in CHANGEABLE}  # only with the engine `group`

_CLUSTER_NAME = re.compile(rf"(?=.{{1,64}}$){LABEL}(?:\.{LABEL})*")
_ZONE = rf"[^\x00-\x1f\x7f]{{1,{ZONE_LENGTH_MAX}}}"
_CONNECTIONS = re.compile(r"(?:ansible\.(?:builtin|legacy)\.)?(local|ssh|smart|paramiko|paramiko_ssh)")
_BANDWIDTH = re.compile(r"([0-9]{1,9}(?:\.[0-9]{1,6})?)\s*([MGmg])(?:i?B)?(?:/s)?")  # not Mb, which means bits
_SIZE = re.compile(r"([0-9]{1,19}(?:\.[0-9]{1,6})?)\s*(?:([KMGTkmgt])(?:i?B)?|B)")
_SIZE_UNITS = {"T": 1 << 40, "G": 1 << 30, "M": 1 << 20, "K": 1 << 10, "B": 1}
_DISK_SHARE = "auto"
_ONLY_SEMI_SYNC = ("acknowledge_from", "witness.max_log")
_HOOKS = ("before_switchover", "after_demote", "after_promote", "fence", "on_event")


def find_inventory(
    explicit: str | Path | None = None, *, ignored: Callable[[Path], object] = lambda _path: None
) -> Path:
    """Find the inventory file. Raises UsageError if there is none.

    Order: `explicit`, RAFTCTL_INVENTORY, inventory.yaml in ./, ~/.config/raftctl/ and /etc/raftctl/.
    When run as root, this function refuses ./inventory.yaml if other users can change it. It then calls
    `ignored(path)` and raises UsageError. It skips the remaining files: they may describe another cluster."""
    named = explicit or os.environ.get("RAFTCTL_INVENTORY")
    if named:
        source = "-i" if explicit else "RAFTCTL_INVENTORY"
        try:
            if presence.exists(Path(named)):  # a directory can also be an inventory
                return Path(named)
        except OSError as error:  # no permission for the directory, or a name that is too long
            raise UsageError(f"cannot read {named}: {error.strerror}", hint=f"check {source}") from None
        raise UsageError(f"there is no inventory {named}", hint=f"check {source}: it must name a file or directory")
    usual = [
        Path("inventory.yaml"),
        Path("~/.config/raftctl/inventory.yaml").expanduser(),
        Path("/etc/raftctl/inventory.yaml"),
    ]
    for path in usual:
        with contextlib.suppress(OSError):  # a file that this user may not read does not count
            if presence.is_file(path):
                if path != usual[0] or is_safe(path):
                    return path
                ignored(path)
                raise UsageError(
                    "raftctl does not use ./inventory.yaml, because another user could have changed it",
                    hint="name your inventory with -i FILE or RAFTCTL_INVENTORY",
                )
    raise UsageError(
        f"there is no inventory: looked for {', '.join(map(str, usual))}",
        hint="name one with -i FILE or RAFTCTL_INVENTORY; inventory.example.yaml shows the format",
    )


def load_inventory(path: str | Path, *, skips_unreadable: bool = False) -> Inventory:
    """Read and check an inventory, in any format that Ansible takes.

    Raises UsageError, which says where the first fault is."""
    return load_with_faults(path, skips_unreadable=skips_unreadable).faultless()


def load_with_faults(path: str | Path, *, skips_unreadable: bool = False) -> Inventory:
    """Like `load_inventory`, but a cluster with bad settings becomes a `FaultyCluster`.

    Raises UsageError for a fault that may concern any cluster, such as a file that is no YAML."""
    path = Path(path)
    with _without_collections():
        return _inventory_from(read_inventory(path, skips_unreadable=skips_unreadable), path)


@contextlib.contextmanager
def _without_collections() -> Iterator[None]:
    """The many objects of a large inventory would start the garbage collector again and again, for nothing."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


def parse_inventory(data: bytes, path: str | Path = "inventory.yaml") -> Inventory:
    """Read and check an inventory like `load_inventory`, but from bytes.

    `path` names the file in errors. Raises UsageError."""
    tree = GroupTree()
    tree.add(parse_yaml(data, name=str(path), repeats=Repeats.MARKED), name=str(path))
    tree.finish()
    return _inventory_from(tree, Path(path)).faultless()


def _inventory_from(tree: GroupTree, path: Path) -> Inventory:
    """Build the model from the groups read from `path`. Raises UsageError."""
    seeming = {one.group for one in tree.faults if one.seems_cluster}
    names = [name for name in tree.groups if name in seeming or _is_cluster(name, tree)]
    if tree.faults and not names:
        raise tree.faults[0].error
    faults, skipped = faults_of_groups(tree, names)
    misspelled = mistakes.misspelled_clusters(tree, set(names))
    near = [text for texts in misspelled.values() for text in texts]
    if not names:
        raise UsageError(
            f"{path} contains no cluster: no group has `raftctl:` in its vars",
            causes=tree.warnings[:3],
            hint=near[0] if near else "inventory.example.yaml shows the format; in INI: raftctl={} under [GROUP:vars]",
        )
    clusters, warnings = {}, near
    for name in (name for name in names if name not in faults):
        try:
            clusters[name], own_warnings = _checked_cluster(name, tree, path)
        except UsageError as error:
            faults[name] = error
        else:
            warnings += own_warnings
    faults |= isolation.faults_among(clusters)
    unique = tuple(dict.fromkeys([*tree.warnings, *skipped, *warnings]))
    found = {
        name: FaultyCluster.of(name, path, faults[name])
        if name in faults
        else msgspec.structs.replace(clusters[name], warnings=unique)
        for name in names
    }
    members = {host for name in names for host in tree.hosts_of(name)}
    for name, texts in misspelled.items():
        if not members.issuperset(tree.hosts_of(name)):
            found[name] = FaultyCluster.of(name, path, UsageError(texts[0], hint=SETTINGS_HINT), is_guess=True)
    return Inventory(path=path, clusters=found, warnings=unique)


def _is_cluster(group: str, tree: GroupTree) -> bool:
    has_settings = "raftctl" in tree.variables_of_group(group)
    return has_settings and bool(tree.hosts_of(group) or not group.startswith(FOR_ANCHORS))


def _checked_cluster(name: str, tree: GroupTree, path: Path) -> tuple[ClusterInventory, list[str]]:
    """Return the cluster, and warnings about the variables of its hosts. Raises UsageError."""
    if (count := len(tree.hosts_of(name))) > MEMBERS_MAX:
        hint = "check its ranges and child groups: each group with `raftctl:` in its vars is one cluster"
        fault((name,), f"has {count:,} hosts, and a cluster can have at most {MEMBERS_MAX}", hint=hint)
    section = _section(name, tree, path)
    top = Fields(section or {}, (name, "raftctl"))
    cluster = _cluster(name, tree, path, top)
    warnings: list[str] = []
    if isinstance(backup := top.unchecked("backup"), Mapping) and backup and backup.get("repository") is None:
        warnings.append(f"{name} -> raftctl -> backup: has no repository, so backups are off")
    beside: dict[str, Origin] = {}
    known = sorted(top.known)
    for host in cluster.hosts:
        warnings += mistakes.without_effect(tree.variables_of(host.name, mistakes.is_of_interest))
        beside |= {key: origin for key in known if (origin := tree.variable_of(host.name, key))}
    warnings += mistakes.misplaced(
        cluster, section, beside, lambda other: _cluster(name, tree, path, Fields(other, (name, "raftctl")))
    )
    return cluster, warnings


def _section(cluster: str, tree: GroupTree, path: Path) -> Mapping[str, Any] | None:
    """Return the cluster's `raftctl` with its templates filled in, None if nothing follows the key."""
    where = (cluster, "raftctl")
    written = tree.variables_of_group(cluster)["raftctl"].value
    if isinstance(written, str) and re.match(r"\s*(\{(?![{%#])|$)", written):  # JSON in an INI file is only text
        written = parse_yaml(written.encode(), name=" -> ".join(where))
    hosts = tree.hosts_of(cluster)
    first = filled(written, _values(hosts[0], tree, path)) if hosts and written else written
    others = (filled(written, _values(host, tree, path)) for host in hosts[1:])
    if first != written and any(other != first for other in others):
        fault(where, "has a template that gives different values for the cluster's hosts")
    Fields({"raftctl": first}, (cluster,)).raw("raftctl")  # refuses what only Ansible can read
    return None if first is None else mapping(first, where)


def _values(host: str, tree: GroupTree, path: Path) -> Callable[[str], Any]:
    """Return a function that looks up a variable for the host's templates, and raises KeyError for an unknown one."""

    def value(name: str) -> Any:
        if name == "inventory_dir":
            return os.path.abspath(path if presence.is_dir(path) else path.parent)  # noqa: PTH100
        if name == "inventory_hostname":
            return host
        if name == "inventory_hostname_short":
            return host if re.fullmatch(r"[0-9.]+|.*:.*", host) else host.partition(".")[0]
        if (origin := tree.variable_of(host, name)) is None:
            raise KeyError(name)
        return origin.value

    return value


def changed_settings(cluster: ClusterInventory, running: Settings, changes: Mapping[str, Any]) -> Settings:
    """Apply `changes` to the `running` settings. Raises UsageError if the result is invalid.

    `changes` uses the names of the inventory (`failover.cooldown: 30s`).
    A heartbeat interval that has its default value follows the election timeout."""
    path, engine, where = cluster.path, cluster.engine, (cluster.name, "raftctl")
    section: dict[str, Any] = {}
    known = changeable(engine)
    values: dict[str, Any] = {**as_written(running, engine)}
    if math.isclose(running.heartbeat_interval, default_heartbeat(running.election_timeout), rel_tol=1e-5):
        values["raft.heartbeat_interval"] = None
    values |= changes
    values = {name: value for name, value in values.items() if not str(name).startswith(PREFIX)}
    of_mysqld = {name.removeprefix(PREFIX): value for name, value in changes.items() if name not in values}
    running = msgspec.structs.replace(running, mysqld=changed_variables(running.mysqld, of_mysqld, (*where, "mysqld")))
    if is_unset(values["vip.address"]) and values["vip.interface"] == running.vip_interface:
        values["vip.interface"] = None  # it goes with the address
    for name, value in values.items():
        if str(name).partition(".")[0] in ("backup", "publish"):
            hint = "write it into the inventory, and run `raftctl bootstrap`: writes go on meanwhile"
            if presence.exists(path.with_name("sandbox.json")):
                hint = f"run `raftctl sandbox up {shlex.quote(str(path.parent))} --set KEY=VALUE`"
            fault((*where, *name.split(".")), "is a setting that bootstrap checks and copies to the hosts", hint=hint)
        if name not in known and name not in SETTINGS:
            refuse_group_setting(where, name)
            group, _, key = name.partition(".")
            hint = hint_for_variable(key) if group == "mysql" else suggestion(name, known)
            fault((*where, *name.split(".")), "is not a setting that can change while the cluster runs", hint=hint)
        if value == "":
            fault((*where, *name.split(".")), "has no value")
        _put(section, name, value, where)
    top = Fields(section, where)
    checked, _ = _settings(top, top.section("raft"), top.section("failover"), engine)
    isolation.check(msgspec.structs.replace(cluster, settings=checked))
    after = msgspec.structs.replace(running, **{field: getattr(checked, field) for field in known.values()})
    if [*map(format_duration, times_of(after))] == [*map(format_duration, times_of(running))]:
        return with_times(after, *times_of(running))  # writing and reading a time may change its last digit
    if math.isclose(after.heartbeat_interval, usual := default_heartbeat(after.election_timeout)):
        return with_times(after, after.election_timeout, usual)
    return after


def changeable(engine: Engine) -> dict[str, str]:
    """Return those of SETTINGS and GROUP_SETTINGS that a cluster with this engine has."""
    if engine is not Engine.GROUP:
        return SETTINGS
    return {name: field for name, field in SETTINGS.items() if name not in _ONLY_SEMI_SYNC} | GROUP_SETTINGS


def _put(section: dict[str, Any], name: str, value: Any, where: tuple[str, ...]) -> None:
    group, _, key = name.partition(".") if name.startswith(PREFIX) else name.rpartition(".")
    if group:
        section[group] = dict(mapping(section.get(group), (*where, group))) | {key: value}
    else:
        section[key] = value


def as_written(settings: Settings, engine: Engine = DEFAULT_ENGINE) -> dict[str, str | bool | int | None]:
    """Return the changeable settings, with names and values as in the inventory. None: not set."""
    values = {name: getattr(settings, field) for name, field in changeable(engine).items()}
    values["failover.max_outage"] = settings.max_outage or None
    values["rebuild.max_bandwidth"] = f"{settings.rebuild_max_bandwidth}M" if settings.rebuild_max_bandwidth else None
    if "witness.max_log" in values:
        values["witness.max_log"] = _written_size(settings.witness_max_log) if settings.witness_max_log else _DISK_SHARE
    values |= {name: None for name, value in values.items() if value == ""}
    values |= {PREFIX + name: value for name, value in settings.mysqld.items()}
    return {name: format_duration(value) if isinstance(value, float) else value for name, value in values.items()}


def written_settings(cluster: ClusterInventory) -> dict[str, Any]:
    """Return all settings, with their defaults. Under `mysql`, a value that differs between hosts is left out."""
    settings = cluster.settings
    servers = [host for host in cluster.hosts if host.has_mysql]
    mysql = {key: {getattr(host, f"mysql_{key}") for host in servers} for key in ("port", "socket", "service")}
    flat = {
        "engine": cluster.engine.value,
        **{name: value for name, value in as_written(settings, cluster.engine).items() if value is not None},
        **({"group.group_name": settings.group_name} if settings.group_name else {}),
        "raft.log_batch_size": cluster.log_batch_size,
        "monitoring.enabled": cluster.monitoring,
        **{f"mysql.{key}": values.pop() for key, values in mysql.items() if len(values) == 1},
        "mysql.admin_user": cluster.admin.user,
        **({"mysql.admin_password_file": cluster.admin.password_file} if cluster.admin.password_file else {}),
        **{f"hooks.{name}": program for name, program in cluster.hooks.items()},
        **({"notify.urls": [masked(url) for url in cluster.notify.urls]} if cluster.notify.urls else {}),
        **({"notify.urls_file": cluster.notify.urls_file} if cluster.notify.urls_file else {}),
        "notify.level": cluster.notify.level.value,
        **({"publish": written} if (written := written_publish(cluster.publish)) else {}),
        **({"backup": written_backup(cluster.backup)} if cluster.backup else {}),
    }
    nested: dict[str, Any] = {}
    for name, value in flat.items():
        _put(nested, name, value, ())
    return nested


class _MySQLDefaults(NamedTuple):
    """What the section `mysql` says for all hosts. `unnamed`: see `InventoryHost`."""

    port: int
    socket: str
    service: str
    unnamed: list[str]


def _cluster(name: str, tree: GroupTree, path: Path, top: Fields) -> ClusterInventory:
    if _CLUSTER_NAME.fullmatch(name) is None:
        fault((name,), "a cluster name must have 1 to 64 characters: letters, digits, '-', '_' or '.'")
    mysql = top.section("mysql")
    defaults = _MySQLDefaults(
        port=mysql.port("port", model.MYSQL_PORT),
        socket=mysql.absolute_path("socket", model.MYSQL_SOCKET),
        service=_service(mysql, "service", model.MYSQL_SERVICE),
        unnamed=[f"mysql_{key}" for key in ("port", "socket", "service") if mysql.raw(key) is None],
    )
    admin = AdminLogin(
        user=mysql.text("admin_user", "root", pattern=r"[^\x00-\x1f\x7f]{1,32}", form="a user name"),
        password_file=mysql.absolute_path("admin_password_file", ""),
    )
    for key in sorted(mapping(top.unchecked("mysql"), ()).keys() - mysql.known):
        mysql.fault(key, "is not a setting", hint=f"{suggestion(key, mysql.known)} ({hint_for_variable(key)})")
    raft, failover = top.section("raft"), top.section("failover")
    monitoring, hooks = top.section("monitoring"), top.section("hooks")
    hosts = tuple(_host(host, name, tree, path, defaults) for host in tree.hosts_of(name))
    engine = top.choice("engine", DEFAULT_ENGINE)
    settings, named = _settings(top, raft, failover, engine)
    cluster = ClusterInventory(
        name=name,
        path=path,
        hosts=hosts,
        engine=engine,
        settings=settings,
        named_settings=named,
        unset_variables=unset_variables(top),
        log_batch_size=raft.integer("log_batch_size", 100, low=1, high=10_000),
        monitoring=monitoring.boolean("enabled", True),
        admin=admin,
        hooks={hook: program for hook in _HOOKS if (program := hooks.absolute_path(hook, ""))},
        notify=notify_settings(top),
        publish=publish_settings(top),
        backup=backup_settings(top),
    )
    for section in (top, raft, failover, monitoring, hooks):
        section.done()
    return cluster


def _settings(top: Fields, raft: Fields, failover: Fields, engine: Engine) -> tuple[Settings, dict[str, Any]]:
    """Return the settings of a new cluster, and the values that the inventory names, by field of `Settings`."""
    group = group_settings(top, engine)
    election_timeout = raft.duration("election_timeout", USUAL.election_timeout, low=ELECTION_TIMEOUT_MIN)
    default = with_times(USUAL, election_timeout, default_heartbeat(election_timeout))
    settings = msgspec.structs.replace(
        default,
        durability=top.text(
            "durability",
            default.durability,
            pattern=r"majority|zone|all|async|[1-9][0-9]{0,2}",
            form="majority, zone, all, async or a number of replica acknowledgements",
        ),
        acknowledge_from=_acknowledge_from(top, engine) or default.acknowledge_from,
        durability_policy=top.word("durability_policy", default.durability_policy, ("strict", "available")),
        failover_automatic=failover.boolean("automatic", default.failover_automatic),
        failover_cooldown=failover.duration("cooldown", default.failover_cooldown, low=0.0),
        failover_prefer_zone="" if is_unset(failover.raw("prefer_zone")) else _zone(failover, "prefer_zone"),
        max_outage=0.0 if is_unset(failover.raw("max_outage")) else failover.duration("max_outage", 0.0, low=0.001),
        fast_catch_up=failover.boolean("fast_catch_up", default.fast_catch_up),
        when_slow=failover.word("when_slow", default.when_slow, ("switchover", "warn")),
        rebuild_max_bandwidth=_bandwidth(top.section("rebuild")),
        witness_max_log=_max_log(top.section("witness"), engine),
        switchover_grace=_grace(top.section("switchover"), default.switchover_grace),
        heartbeat_interval=raft.duration("heartbeat_interval", default.heartbeat_interval, low=HEARTBEAT_INTERVAL_MIN),
        mysqld=mysqld_settings(top),
        **group,
        **_vip_settings(top),
        **checksum_settings(top),
    )
    named = {field: getattr(settings, field) for name, field in changeable(engine).items() if _is_named(top, name)}
    return settings, named | group


def _is_named(top: Fields, name: str) -> bool:
    section, _, key = name.rpartition(".")
    return (top.section(section) if section else top).raw(key) is not None


def _grace(switchover: Fields, default: float) -> float:
    seconds = switchover.duration("grace", default, low=0.0, examples="0s, 500ms or 10s")
    if seconds > GRACE_SECONDS_MAX:
        switchover.fault("grace", f"must be at most {format_duration(GRACE_SECONDS_MAX)}")
    switchover.done()
    return seconds


def _bandwidth(rebuild: Fields) -> int:
    """Return `max_bandwidth` in MiB a second, MySQL's unit for it. 0 if it is not set."""
    value = rebuild.raw("max_bandwidth")
    rebuild.done()
    if is_unset(value):
        return 0
    size = _BANDWIDTH.fullmatch(str(value))
    mebibytes = int(float(size[1]) * (1024 if size[2] in "Gg" else 1)) if size else 0
    if not 1 <= mebibytes <= BANDWIDTH_MAX:
        what = f"must be a size from 1M to {BANDWIDTH_MAX >> 10}G, in bytes a second"
        rebuild.fault("max_bandwidth", what, hint="write 100M or 1G, or none for no limit")
    return mebibytes


def _max_log(witness: Fields, engine: Engine) -> int:
    """Return `max_log` in bytes, 0 for a share of the witness's disk."""
    value = witness.raw("max_log")
    witness.done()
    if value in (None, _DISK_SHARE):
        return 0
    if not engine.traits.counts_acks:
        witness.fault("max_log", "has no effect: the witness of a MySQL group keeps no log", hint="remove it")
    found = _SIZE.fullmatch(str(value))
    size = int(Fraction(found[1]) * _SIZE_UNITS[(found[2] or "B").upper()]) if found else 0
    if not 0 < size < 1 << 62:
        hint = f"write 500M or 20G, or {_DISK_SHARE} for a share of the witness's disk"
        witness.fault("max_log", "must be a size above 0 and below 4194304T, with its unit", hint=hint)
    return size


def _written_size(size: int) -> str:
    return next(f"{size // factor}{unit}" for unit, factor in _SIZE_UNITS.items() if size % factor == 0)


def _acknowledge_from(top: Fields, engine: Engine) -> str:
    named = top.word("acknowledge_from", "", ("memory", "disk"))
    if engine is Engine.GROUP and named == "disk":
        hint = "remove it, or use `engine: semi-sync`: see docs/understand/failures.md"
        top.fault("acknowledge_from", "cannot be disk: a MySQL group always acknowledges from memory", hint=hint)
    return named if engine.traits.counts_acks else ""


def _host(name: str, cluster: str, tree: GroupTree, path: Path, mysql: _MySQLDefaults) -> InventoryHost:
    if not is_valid(name):
        fault((cluster, name), f"a host name must be {NAME_RULE}")
    variables = tree.variables_of(name, mistakes.is_of_interest)
    known = _values(name, tree, path)
    values = {
        variable: filled(origin.value, known)
        for variable, origin in variables.items()
        if variable.startswith(("ansible_", "raftctl_")) and variable not in mistakes.PLAYBOOK_VARIABLES
    }
    # The path in an error names the cluster, unless the value is defined in the vars of another group.
    origins = {
        variable: (cluster, name) if origin.path[-1] == name else origin.path for variable, origin in variables.items()
    }
    ansible = Fields(values, (cluster, name), prefix="ansible_", origins=origins)
    own = Fields(values, (cluster, name), prefix="raftctl_", origins=origins)
    connection = _connection(ansible)
    target = _address(ansible, ansible.first_set("ssh_host", "host"), name)
    ssh = ssh_access(ansible, target) if connection is ConnectionType.SSH else SSHAccess(host=target)
    host = InventoryHost(
        name=name,
        role=own.choice("role", MemberRole.DATA),
        connection=connection,
        ssh=ssh,
        address=_address(own, "address", ssh.host),
        mysql_port=own.port("mysql_port", mysql.port),
        mysql_socket=own.absolute_path("mysql_socket", mysql.socket),
        mysql_service=_service(own, "mysql_service", mysql.service),
        raft_port=own.port("raft_port", model.RAFT_PORT),
        api_port=own.port("api_port", model.API_PORT),
        directory=own.absolute_path("dir", model.DIRECTORY),
        services=own.absolute_path("services", ""),
        zone=_zone(own, "zone"),
        priority=own.integer("priority", 0, low=-PRIORITY_MAX, high=PRIORITY_MAX),
        names_priority=own.raw("priority") is not None,
        python=_python(ansible),
        vip_interface=_interface_name(own, "vip_interface"),
        vote=own.boolean("vote", True),
        cluster=cluster,
        credentials=str(model.usual_credentials(path, cluster)),
    )
    if host.role is MemberRole.DATA and not host.vote:
        hint = "set raftctl_role: async as well, or remove this"
        own.fault("vote", "cannot be false for a data member: a member that may become primary votes", hint=hint)
    if host.has_mysql and not host.services:
        host = msgspec.structs.replace(host, unnamed=frozenset(key for key in mysql.unnamed if own.raw(key) is None))
    mistakes.check_names(name, variables, own.known)
    own.done()
    return host


def _zone(fields: Fields, key: str) -> str:
    return fields.text(key, "", pattern=_ZONE, form=f"text of at most {ZONE_LENGTH_MAX} characters")


def _connection(ansible: Fields) -> ConnectionType:
    plugin = ansible.raw("connection")
    if isinstance(plugin, str) and (found := _CONNECTIONS.fullmatch(plugin)):
        return ConnectionType.LOCAL if found[1] == "local" else ConnectionType.SSH
    return ansible.choice("connection", ConnectionType.SSH)


def _service(fields: Fields, key: str, default: str) -> str:
    """Return the name of a systemd service: `mysqld` means `mysqld.service`."""
    name = fields.text(key, default, pattern=r"[A-Za-z0-9:_.@-]+", form="the name of a systemd service")
    return name if name.endswith(".service") else f"{name}.service"


def _python(ansible: Fields) -> str:
    """Return `ansible_python_interpreter`, or python3 for Ansible's `auto*` values."""
    name = ansible.text("python_interpreter", model.PYTHON)
    return model.PYTHON if name.startswith("auto") else name.removeprefix("/usr/bin/env ")


def _address(fields: Fields, key: str, default: str) -> str:
    text = fields.text(key, default)
    return _as_address(text) or fields.fault(key, f"must be an IP address or a host name, not {text!r}")


@functools.lru_cache(maxsize=1)  # a host's two addresses are mostly the same
def _as_address(text: str) -> str | None:
    try:
        return str(ipaddress.ip_address(text))
    except ValueError:
        return text if len(text) <= 253 and re.fullmatch(rf"{LABEL}(?:\.{LABEL})*\.?", text) else None


def _vip_settings(top: Fields) -> dict[str, Any]:
    """Return the values in the section `vip`, keyed as in `Settings`. Raises UsageError."""
    section, address = top.section("vip"), ""
    if not is_unset(section.raw("address")):
        written = section.text("address", "", form="an IP address with its prefix length")
        try:
            address = str(parse_address(written))
        except ValueError as error:
            section.fault("address", f"{error}, not {written!r}", hint="see docs/operate/applications.md")
    interface = _interface_name(section, "interface")
    section.done()
    if interface and not address:
        section.fault("interface", "has no effect without vip.address", hint="set that as well, or remove this")
    return {"vip_address": address, "vip_interface": interface}


def _interface_name(fields: Fields, key: str) -> str:
    if is_unset(fields.raw(key)):
        return ""
    return fields.text(key, "", pattern=INTERFACE_NAME, form="an interface such as eth0, without a label such as :1")
