"""The members of a sandbox.

`sandbox up` plans them once and saves them in DIR/sandbox.json."""

from __future__ import annotations

import hashlib
import itertools
import os
import re
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import msgspec
import yaml

from raftctl.cluster.state import DEFAULT_ENGINE, Engine
from raftctl.errors import UsageError
from raftctl.formats import from_stored, to_stored
from raftctl.inventory.yaml_file import parse_yaml
from raftctl.sandbox.confine import server_options
from raftctl.sandbox.dba_files import OptionFile
from raftctl.sandbox.host import SOCKET_PATH_BYTES_MAX
from raftctl.sandbox.mysqld import MySQLPlace, write_private
from raftctl.sandbox.network import LOOPBACK, NamespaceNetwork, free_ports, free_subnet

CLUSTER = "sandbox"
BASE_IMAGE = "debian:trixie-slim"  # for containers
CONTAINER_USER = "dba"  # the user in the containers, with sudo
KEY_FILE, KNOWN_HOSTS_FILE = "key", "known_hosts"  # for SSH to the containers
_FILE = "sandbox.json"
_MYSQL_PORT, _ADMIN_PORT, _RAFT_PORT, _API_PORT = 3306, 33062, 8007, 8008  # always free in a new namespace
_MEMBERS_MAX = 9
_VIP_HOST_NUMBER = 100
_PATHS = (
    *(f"backup.{key}" for key in ("repository", "password_file", "env_file", "work_dir", "restic")),
    *(f"publish.{key}" for key in ("dns.key_file", "consul.token_file", "program")),
)
_LONGEST_SOCKET = "/w99/run/supervisor.sock.lock"


class Shape(msgspec.Struct, frozen=True):
    """What `sandbox up` starts.

    `settings`: the cluster's settings, such as {"failover.cooldown": "5s"}. `image`: if set, the hosts are containers
    based on it. `mysql_options`: the DBA's option files. `bootstrap`: if false, only the servers start.
    `vip`: the cluster gets a virtual IP in the members' subnet. `non_voters`: members with MySQL besides `nodes`.
    `zones`: none, or one for each member: first the nodes, then the witnesses, then the non-voters."""

    nodes: int = 3
    witnesses: int = 0
    namespaces: bool = False
    settings: dict[str, str] = {}
    image: str = ""
    mysql_options: tuple[OptionFile, ...] = ()
    bootstrap: bool = True
    vip: bool = False
    non_voters: int = 0
    zones: tuple[str, ...] = ()

    def lasting(self) -> Shape:
        """Return what cannot change later. It names the engine: `--engine semi-sync` changes nothing."""
        settings = {key: value for key, value in self.settings.items() if key not in changeable(self.settings)}
        return msgspec.structs.replace(self, settings={"engine": DEFAULT_ENGINE.value} | settings)


def changeable(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the settings that `sandbox up` can change in an existing sandbox."""
    return {key: value for key, value in settings.items() if key.startswith(("backup.", "publish."))}


def with_absolute_paths(settings: Mapping[str, str]) -> dict[str, str]:
    """A path in `--set` counts from the current directory."""
    paths = {key: value.removeprefix("local:") for key, value in settings.items() if key in _PATHS}
    no_path = re.compile(r"""\w+:|["'{]|(none|null|off|no|false)$""")
    paths = {key: os.path.expanduser(path) for key, path in paths.items() if not no_path.match(path)}  # noqa: PTH111
    return {**settings, **{key: os.path.abspath(path) for key, path in paths.items()}}  # noqa: PTH100


class SandboxMember(msgspec.Struct, frozen=True, omit_defaults=True):
    """A host. `zone` and `vote` are what it began with: `member set` changes them only in the cluster."""

    name: str
    witness: bool
    address: str
    mysql_port: int
    admin_port: int
    raft_port: int
    api_port: int
    zone: str = ""
    vote: bool = True

    @property
    def ports(self) -> tuple[int, ...]:
        return self.mysql_port, self.admin_port, self.raft_port, self.api_port


class Layout(msgspec.Struct, frozen=True):
    """The members of a sandbox, with their addresses and ports.

    `tag`: the sandbox's unique id. `subnet`: "" if the members use loopback. `image`: "" unless they are containers.
    `policy`: the `durability_policy` that the sandbox has chosen, because its layout must name one."""

    members: tuple[SandboxMember, ...]
    settings: dict[str, str]
    tag: str
    subnet: str = ""
    image: str = ""
    mysql_options: tuple[OptionFile, ...] = ()
    bootstrap: bool = True
    vip: bool = False
    policy: str = ""

    def member(self, name: str) -> SandboxMember:
        """Return the member. Raises UsageError if there is none with this name."""
        for member in self.members:
            if member.name == name:
                return member
        raise UsageError(f"{name} is not a member of this sandbox", hint=f"its members are {', '.join(self.names)}")

    @property
    def shape(self) -> Shape:
        witnesses = sum(member.witness for member in self.members)
        non_voters = sum(not member.vote for member in self.members)
        zones = tuple(member.zone for member in sorted(self.members, key=lambda m: (not m.vote, m.witness)))
        return Shape(
            nodes=len(self.members) - witnesses - non_voters,
            witnesses=witnesses,
            namespaces=bool(self.subnet) and not self.image,
            settings=self.settings,
            image=self.image,
            mysql_options=self.mysql_options,
            bootstrap=self.bootstrap,
            vip=self.vip,
            non_voters=non_voters,
            zones=zones if any(zones) else (),
        )

    @property
    def cluster_settings(self) -> dict[str, str]:
        """The settings for the inventory."""
        address = {"vip.address": f"{self.subnet.rpartition('.')[0]}.{_VIP_HOST_NUMBER}/24"} if self.vip else {}
        return address | ({"durability_policy": self.policy} if self.policy else {}) | self.settings

    @property
    def is_rehearsal(self) -> bool:
        """Whether the servers start as a DBA's would, without raftctl's settings."""
        return bool(self.mysql_options) or not self.bootstrap

    def dba_files(self, name: str) -> list[str] | None:
        """Return the texts of a member's option files, those for all members first. None unless it is a rehearsal."""
        texts = [file.text for whom in ("", name) for file in self.mysql_options if file.member == whom]
        return texts if self.is_rehearsal else None

    def server_id(self, name: str, version: tuple[int, int, int]) -> int:
        """Return the member's server_id if its option files set none. No file gives it to another member."""
        options = [option for file in self.mysql_options for option in server_options(file.text, version)]
        taken = {option.value.lstrip("0") for option in options if option.name == "server_id"}
        return next(n for n in itertools.count(self.names.index(name) + 1, 100) if str(n) not in taken)

    @property
    def engine(self) -> Engine:
        return Engine(self.settings.get("engine", DEFAULT_ENGINE))

    @property
    def names(self) -> list[str]:
        return [member.name for member in self.members]

    def network(self) -> NamespaceNetwork | None:
        """The members' network namespaces; None on loopback and for containers."""
        return NamespaceNetwork(self.tag, self.subnet, self.names) if self.subnet and not self.image else None

    def place(self, directory: Path, member: SandboxMember) -> MySQLPlace:
        return MySQLPlace(
            directory=directory / member.name,
            server_id=self.names.index(member.name) + 1,
            address=member.address,
            port=member.mysql_port,
            admin_port=member.admin_port,
            has_own_network=bool(self.subnet),
        )


def extend(layout: Layout, *, witness: bool, vote: bool = True, zone: str = "") -> Layout:
    """Return the layout with one more member.

    Raises UsageError if the sandbox would have too many members, HostError if no ports are free."""
    if len(layout.members) == _MEMBERS_MAX:
        raise UsageError(f"a sandbox has at most {_MEMBERS_MAX} members", hint="start another sandbox")
    if witness and not vote:
        raise UsageError("a witness does nothing but vote", hint="omit --witness or --non-voter")
    prefix = "w" if witness else "db" if vote else "r"
    name = next(name for n in range(1, _MEMBERS_MAX + 1) if (name := f"{prefix}{n}") not in layout.names)
    names = [*layout.names, name]
    if layout.subnet:
        address = NamespaceNetwork(layout.tag, layout.subnet, names).address(name)
        ports = [_MYSQL_PORT, _ADMIN_PORT, _RAFT_PORT, _API_PORT]
    else:
        address, ports = LOOPBACK, free_ports(4, taken=[port for other in layout.members for port in other.ports])
    mysql_port, admin_port, raft_port, api_port = ports
    member = SandboxMember(name, witness, address, mysql_port, admin_port, raft_port, api_port, zone, vote)
    return msgspec.structs.replace(layout, members=(*layout.members, member))


def plan(directory: Path, shape: Shape) -> Layout:
    """Plan members with free addresses and ports. Writes nothing.

    Members with data are called db1, db2, ..., witnesses w1, w2, ..., members that do not vote r1, r2, ...
    Raises UsageError or HostError."""
    voters = shape.nodes + shape.witnesses
    count = voters + shape.non_voters
    if shape.nodes < 1 or min(shape.witnesses, shape.non_voters) < 0 or count > _MEMBERS_MAX:
        raise UsageError(
            f"a sandbox has 1 to {_MEMBERS_MAX} members, at least one of them with data",
            hint="use for example --nodes 3, or --nodes 2 --witnesses 1",
        )
    if shape.zones and (len(shape.zones) != count or not all(shape.zones)):
        raise UsageError(
            f"--zones must name one zone for each member, and the sandbox has {count}",
            hint="list the nodes, the witnesses, then the non-voters: --nodes 4 --witnesses 1 --zones a,a,b,b,c",
        )
    if not shape.image and len(os.fsencode(f"{directory}{_LONGEST_SOCKET}")) > SOCKET_PATH_BYTES_MAX:
        raise UsageError(
            f"{directory} is too long: the paths of unix sockets in it would exceed {SOCKET_PATH_BYTES_MAX} bytes",
            hint="choose a directory with a shorter path",
        )
    if shape.image and (shape.mysql_options or not shape.bootstrap):
        raise UsageError(
            "--mysql-options and --no-bootstrap work only with --driver local", hint="omit --driver docker"
        )
    if (shape.vip or "vip.address" in shape.settings) and not (shape.namespaces or shape.image):
        raise UsageError("a VIP needs hosts that have addresses of their own", hint="add --network netns")
    tag = hashlib.sha256(os.fsencode(directory)).hexdigest()[:6]
    subnet = free_subnet(int(tag, 16)) if shape.namespaces or shape.image else ""
    layout = Layout(
        (), shape.settings, tag, subnet, shape.image, tuple(shape.mysql_options), shape.bootstrap, shape.vip
    )
    for number, zone in enumerate(shape.zones or [""] * count):
        layout = extend(layout, witness=shape.nodes <= number < voters, vote=number < voters, zone=zone)
    for file in shape.mysql_options:
        if file.member and layout.member(file.member).witness:
            raise UsageError(f"{file.member} is a witness: it has no mysqld", hint="name a member with data")
    return layout


def exists(directory: Path) -> bool:
    """Whether `directory` holds a sandbox."""
    return (directory / _FILE).exists()


def load(directory: Path) -> Layout:
    """Read the sandbox's layout. Raises UsageError if it is missing or unreadable."""
    try:
        return from_stored((directory / _FILE).read_bytes(), Layout, name=str(directory / _FILE))
    except FileNotFoundError:
        raise UsageError(
            f"{directory} is not a sandbox", hint=f"create it: `raftctl sandbox up {shlex.quote(str(directory))}`"
        ) from None
    except (OSError, msgspec.DecodeError) as error:
        why = error.strerror if isinstance(error, OSError) else f"the file is damaged ({error})"
        raise UsageError(f"cannot read {directory / _FILE}: {why}") from None


def save(directory: Path, layout: Layout) -> None:
    """Save the layout atomically. The DBA's options may hold secrets."""
    write_private(directory / _FILE, msgspec.json.format(to_stored(layout)).decode())


def inventory(directory: Path, layout: Layout) -> str:
    """Return the sandbox as an Ansible inventory."""
    access = {"ansible_connection": "local"}
    if layout.image:
        access = {
            "ansible_user": CONTAINER_USER,
            "ansible_ssh_private_key_file": str(directory / KEY_FILE),
            "ansible_ssh_common_args": f"-o UserKnownHostsFile={directory / KNOWN_HOSTS_FILE}",
        }
    hosts = {member.name: _host_variables(directory, layout, member) for member in layout.members}
    cluster = {"vars": {**access, "raftctl": _nested(layout.cluster_settings)}, "hosts": hosts}
    return str(yaml.safe_dump({"all": {"children": {CLUSTER: cluster}}}, sort_keys=False))


def _host_variables(directory: Path, layout: Layout, member: SandboxMember) -> dict[str, Any]:
    variables: dict[str, Any] = {"ansible_host": member.address}
    if not layout.image:  # a container has the default paths and ports
        variables["raftctl_dir"] = str(directory / member.name)
        variables["raftctl_raft_port"] = member.raft_port
        variables["raftctl_api_port"] = member.api_port
        variables["raftctl_services"] = str(directory / member.name / "run" / "supervisor.sock")
    if member.zone:
        variables["raftctl_zone"] = member.zone
    if not member.vote:
        variables |= {"raftctl_role": "async", "raftctl_vote": False}
    if member.witness:
        variables["raftctl_role"] = "witness"
    elif not layout.image:
        variables["raftctl_mysql_port"] = member.mysql_port
        variables["raftctl_mysql_socket"] = str(layout.place(directory, member).socket)
    return variables


def _nested(settings: Mapping[str, str]) -> dict[str, Any]:
    """Turn {"failover.cooldown": "5s"} into {"failover": {"cooldown": "5s"}}.

    Values are parsed as YAML, except paths and MySQL's variables."""
    result: dict[str, Any] = {}
    for key, value in settings.items():
        is_variable = key.startswith("mysqld.")
        *sections, last = key.split(".", 1 if is_variable else -1)
        target = result
        for section in sections:
            target = target.setdefault(section, {})
            if not isinstance(target, dict):
                raise UsageError(f"--set {key} conflicts with the value given for `{section}`", hint="omit one of them")
        is_path = key in _PATHS and value.startswith("/")
        is_text = is_path or is_variable or key == "publish.dns.server"  # [::1]:53 is no list
        target[last] = value if is_text else parse_yaml(value.encode(), name=f"--set {key}")
    return result
