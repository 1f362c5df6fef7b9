"""Read and write a controller's two files: `controller.yaml` and `secrets.json`.

`raftctl bootstrap` creates them. Only the file's owner may read `secrets.json`.
The administrator's machine also has a `secrets.json`, in the same format.
Neither file names its format (`raftctl.formats`): their readers refuse unknown keys, in a rollback too."""

from __future__ import annotations

import stat
from pathlib import Path
from typing import Literal

import msgspec
import yaml

from raftctl.advice import Verbatim
from raftctl.cluster.codec import first_look
from raftctl.cluster.state import DEFAULT_ENGINE, Engine, Member
from raftctl.errors import EarlierFormatError, UsageError
from raftctl.formats import require_readable
from raftctl.inventory.limits import FILE_BYTES_MAX
from raftctl.inventory.yaml_file import parse_yaml
from raftctl.migrations.files import is_format_1_config, is_format_1_secrets, todays_config
from raftctl.secret import Secret, derive_password
from raftctl.text_files import read_bytes


class RaftConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The settings of Raft. `listen` is `host:port`. Times are in seconds."""

    listen: str
    election_timeout: float = 1.0
    heartbeat_interval: float = 0.3
    log_batch_size: int = 100


class ApiConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The settings of the API. `listen` is `host:port`, the others are PEM files."""

    listen: str
    cert: str
    key: str
    ca: str


class MySQLConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """How to reach mysqld: by `socket` on this host, by `host` and `port` from others.

    After a crash, mysqld waits up to `pre_start_seconds` to learn which member is the primary. For a former primary,
    only the time counts in which raftctl itself fails. With 0, it never waits."""

    socket: str
    host: str
    port: int
    pre_start_seconds: float = 20.0


class ServicesConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The service manager: systemd, or a test cluster's supervisor that listens on `socket`.

    `controller_unit`: present only if the unit has not the usual name, as on a shared witness."""

    kind: Literal["supervisor", "systemd"]
    socket: str = ""
    mysqld_unit: str = "mysql.service"
    controller_unit: str | msgspec.UnsetType = msgspec.UNSET


class ControllerConfig(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The content of `controller.yaml`.

    `node` is this member's name. `peers` are all members, including `node`. `hooks` maps events to programs.
    `directory` contains the controller's log and state. `cluster_id` distinguishes clusters with the same name.
    On a member without MySQL (a witness), `mysql` is None and `secrets_file` is empty.
    `joins`: this member was added to a running cluster. It may vote only after the Raft log makes it a voter."""

    cluster: str
    cluster_id: str
    engine: Engine = DEFAULT_ENGINE
    node: str
    directory: str
    secrets_file: str = ""
    raft: RaftConfig
    api: ApiConfig
    peers: dict[str, Member]
    mysql: MySQLConfig | None = None
    services: ServicesConfig
    monitoring: bool = True
    hooks: dict[str, str] = {}
    joins: bool = False

    def __post_init__(self) -> None:
        if self.node not in self.peers:
            raise ValueError(f"peers must include this node, {self.node}")

    @property
    def member(self) -> Member:
        return self.peers[self.node]

    @property
    def listens_on_ipv6(self) -> bool:
        return self.raft.listen.startswith("[")

    @property
    def listens_on_both_families(self) -> bool:
        return self.raft.listen.startswith("[::]:")

    @property
    def member_here(self) -> Member:
        """This member, as programs on its host call it. Its name needs DNS, and leads a copy to the real member."""
        host, _, port = self.api.listen.rpartition(":")
        is_everywhere = host in ("0.0.0.0", "[::]")  # noqa: S104 (nothing binds here)
        return msgspec.structs.replace(self.member, api=f"127.0.0.1:{port}") if is_everywhere else self.member


class Secrets(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The content of `secrets.json`. All MySQL passwords are derived from `mysql_key`."""

    cluster_id: str
    mysql_key: Secret

    def password(self, user: str, uid: str = "") -> Secret:
        """Return the password of a MySQL account, see `derive_password`."""
        return derive_password(self.mysql_key, user, uid)


def load(path: str | Path) -> ControllerConfig:
    """Read `controller.yaml`. Raises UsageError, which names the wrong setting."""
    return parse_config(read_bytes(Path(path), FILE_BYTES_MAX), name=str(path))


def dump(config: ControllerConfig) -> bytes:
    text: str = yaml.safe_dump(msgspec.to_builtins(config), sort_keys=False, allow_unicode=True)
    return text.encode()


def load_secrets(path: str | Path) -> Secrets:
    """Read `secrets.json`. Raises UsageError if it is damaged or others can read it."""
    path = Path(path)
    try:
        mode = stat.S_IMODE(path.stat().st_mode)
        if mode & 0o077:
            raise UsageError(
                f"{path} has mode {mode:04o}, so others can read the secrets in it", hint=Verbatim(f"chmod 600 {path}")
            )
        data = path.read_bytes()
    except OSError as error:
        raise UsageError(f"cannot read {path}: {error.strerror or error}") from None
    return parse_secrets(data, name=str(path))


def parse_secrets(data: bytes, *, name: str) -> Secrets:
    """Parse `secrets.json`. `name` is for error messages. Raises UsageError."""
    try:
        require_readable(msgspec.json.decode(data), name=name)
        with first_look:
            return msgspec.json.decode(data, type=Secrets, dec_hook=_secret_from_text)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        if is_format_1_secrets(data):
            raise EarlierFormatError(name) from None
        hint = "replace it with a copy from another host of the cluster, or from the administrator's machine"
        raise UsageError(f"{name} is damaged: {readable(error)}", hint=hint) from None


def dump_secrets(secrets: Secrets) -> bytes:
    """Return the content of `secrets.json`. The file must have the mode 0600."""
    return msgspec.json.format(msgspec.json.encode(secrets, enc_hook=_text_of_secret)) + b"\n"


def parse_config(data: bytes, *, name: str) -> ControllerConfig:
    """Parse `controller.yaml`. `name` is for error messages. Raises UsageError."""
    document = parse_yaml(data, name=name, is_generated=True)
    require_readable(document, name=name)
    if is_format_1_config(document):
        raise EarlierFormatError(name)
    try:
        with first_look:  # msgspec needs this lock: bootstrap reads the files of all hosts in parallel
            return msgspec.convert(todays_config(document), ControllerConfig)
    except msgspec.ValidationError as error:
        raise UsageError(f"{name}: {readable(error)}") from None


def readable(error: Exception) -> str:
    """Return msgspec's error message with the setting's path in front, such as `raft -> listen: ...`."""
    text, _, where = str(error).partition(" - at `$")
    path = where.rstrip("`").strip(".").replace("[...]", "").replace(".", " -> ")
    return f"{path}: {text}" if path else text


def _secret_from_text(kind: type, value: object) -> Secret:
    if kind is Secret and isinstance(value, str):
        return Secret(value)
    raise TypeError("a secret must be a text")


def _text_of_secret(value: object) -> str:
    if isinstance(value, Secret):
        return value.reveal()
    raise TypeError(f"no encoding for {type(value).__name__}")
