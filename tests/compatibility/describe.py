"""Describe the raftctl that Python imports: what it offers, and what it stores and sends. One fact is one line.

The tests call this for today's code. `record` runs it as a script with each release, so it imports nothing from
`tests` and finds classes by name, wherever a release keeps them."""

from __future__ import annotations

import ast
import datetime as dt
import functools
import importlib
import inspect
import itertools
import pkgutil
import re
import sys
import typing
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import msgspec
import typer
import yaml
from msgspec import inspect as types
from prometheus_client.parser import text_string_to_metric_families

import raftctl
from raftctl.cluster import codec
from raftctl.cluster.gtid import GTIDSet

PACKAGE = Path(raftctl.__file__).parent

# What is described: its names in the code, today's first. `module:Name` chooses by the end of the module's name.
ANSWERS = {
    "status": "ClusterStatus",
    "history": "TimedEntry",
    "explain": "Explanation",
    "doctor.findings[]": "Finding",
    "bootstrap": "BootstrapReport",
    "logs": "LogLine",
    "log-end": "LogEnd",
    "log-state": "ClusterState",
    "/v1/member": "MemberFacts",
    "/v1/history": "HistoryEntry",
    "POST": "OperationResult",
}
REQUESTS = {
    "/v1/switchover": "SwitchoverRequest ChangeRequest",
    "/v1/failover": "FailoverRequest ChangeRequest",
    **{
        f"/v1/members/{change}": f"{change.title()}Request requests:MemberRequest"
        for change in ("add", "remove", "rebuild", "rejoin", "set")
    },
    "/v1/pause": "PauseRequest",
    "/v1/settings": "SettingsRequest",
    "/v1/commands/init": "InitCluster",
}
STORED = {
    "log-header": "FileHeader",
    "log-record": "Batch",
    "log-membership": "consensus.membership:Membership",
    "command": "AnyCommand",
    "snapshot": "ClusterState",
    "controller.yaml": "ControllerConfig",
    "secrets.json": "Secrets",
    "members.json": "MemberList Roster",
    "incarnation.json": "CurrentIncarnation incarnation:Kept",
    "log.json": "LogOwner Begun",
    "rebuilding": "CloneMark Mark",
    "corruption.json": "Damage",
    "mysqld-files": "ServerFiles",
    "sandbox.json": "sandbox.layout:Layout",
}
STORED_BY_LATER_RELEASES = {"credential.json": "client.credential:Grant", "recovery.json": "RecoveryMark"}
SENT = {
    "hello": "_Hello",
    "refused": "_Refused",
    "raft": "wire:PeerMessage",
    "member": "MemberMessage messages:PeerMessage",
}


@functools.cache
def _modules() -> list[Any]:
    names = [module.name for module in pkgutil.walk_packages([str(PACKAGE)], "raftctl.")]
    return [importlib.import_module(name) for name in names if ".migrations" not in name]


def find(names: str) -> Any:
    """Return the object with the first of these names that exists. Raises LookupError."""
    for place, _, name in (one.rpartition(":") for one in names.split()):
        for module in _modules():
            if module.__name__.endswith(place) and name in vars(module):
                return getattr(module, name)
    raise LookupError(f"raftctl has no {names}: add the new name to {Path(__file__).name}")


def _optional(names: str, default: Any) -> Any:
    try:
        return find(names)
    except LookupError:
        return default


# --- types -----------------------------------------------------------------------------------------------


def facts_of(kind: Any, path: str) -> Iterator[str]:
    """Describe the encoding of a type. Class names do not appear: they are not encoded."""
    return _facts(types.type_info(kind), path)


def _facts(info: Any, path: str) -> Iterator[str]:
    match info:
        case types.UnionType():
            for one in info.types:
                yield from _facts(one, path)
        case types.StructType():
            path += "" if info.tag is None else f"<{info.tag_field}={info.tag}>"
            yield f"{path} is {'array' if info.array_like else 'object'}"
            for place, field in enumerate(info.fields):
                below = f"{path}.{place}:{field.name}" if info.array_like else f"{path}.{field.encode_name}"
                yield from [f"{below} is required"] if field.required else []
                yield from _facts(field.type, below)
        case types.EnumType():
            yield from (f"{path} = {member.value}" for member in info.cls)
        case types.LiteralType():
            yield from (f"{path} = {value}" for value in info.values)
        case types.DictType():
            yield from _facts(info.value_type, f"{path}{{}}")
        case types.CollectionType():
            yield from _facts(info.item_type, f"{path}[]")
        case types.TupleType():
            for place, item in enumerate(info.item_types):
                yield from _facts(item, f"{path}.{place}")
        case types.CustomType():  # GTID sets and secrets
            yield f"{path} is str"
        case _:
            yield f"{path} is {type(info).__name__.removesuffix('Type').lower()}"


def defaults_of(kind: Any) -> dict[str, str]:
    """Return the default of each field in and below this type, as JSON, by `Class.field`."""
    return dict(_defaults(types.type_info(kind)))


def _defaults(info: Any) -> Iterator[tuple[str, str]]:
    match info:
        case types.UnionType():
            for one in info.types:
                yield from _defaults(one)
        case types.StructType():
            for field in info.fields:
                yield from _defaults(field.type)
                if not field.required:
                    value = field.default_factory() if field.default is msgspec.NODEFAULT else field.default
                    encoded = msgspec.json.encode(value, enc_hook=codec.enc_hook, order="sorted")
                    yield f"{info.cls.__name__}.{field.encode_name}", encoded.decode()
        case types.DictType():
            yield from _defaults(info.value_type)
        case types.CollectionType():
            yield from _defaults(info.item_type)


def example(kind: Any) -> Any:
    """Return a value of this type in which nothing is empty, and no two texts or numbers are equal."""
    return _example(types.type_info(kind), itertools.count(11))


def _example(info: Any, numbers: Iterator[int], default: Any = None) -> Any:
    match info:
        case types.UnionType():
            return _example(next(one for one in info.types if not isinstance(one, types.NoneType)), numbers)
        case types.StructType():
            return info.cls(**{field.name: _example(field.type, numbers, field.default) for field in info.fields})
        case types.EnumType():
            return list(info.cls)[-1]
        case types.DictType():
            return {f"key{next(numbers)}": _example(info.value_type, numbers)}
        case types.CollectionType():
            return (list if isinstance(info, types.ListType) else tuple)([_example(info.item_type, numbers)])
    number = next(numbers)
    return {
        types.BoolType: default is not True,
        types.IntType: number,
        types.FloatType: number + 0.5,
        types.StrType: f"text{number}",
        types.AnyType: f"text{number}",
        types.BytesType: b"bytes%d" % number,
        types.DateTimeType: dt.datetime.fromtimestamp(number, dt.UTC),
        types.CustomType: GTIDSet.parse(f"3e11fa47-71ca-11e1-9e33-c80aa9429562:1-{number}"),
    }[type(info)]


def command_examples() -> list[Any]:
    return [example(kind) for kind in typing.get_args(find("AnyCommand"))]


def schema() -> set[str]:
    """Everything that is stored, or sent to another controller."""
    protocols = _optional("wire:PROTOCOLS", None) or [find("wire:PROTOCOL PROTOCOL_VERSION")]
    lines = {f"protocol {number}" for number in protocols}
    lines.add(f"cluster-version {_optional('CLUSTER_VERSION', 2)}")
    later = {name: kind for name, kind in STORED_BY_LATER_RELEASES.items() if _optional(kind, None)}
    for word, roots in {"stored": STORED | later, "sent": SENT}.items():
        lines |= {f"{word} {line}" for name, kind in roots.items() for line in facts_of(find(kind), name)}
    return lines


# --- what users and their programs see -------------------------------------------------------------------


def _choices(parameter: Any) -> list[str]:
    return [getattr(choice, "value", choice) for choice in parameter.type_descriptor.choices or ()]


def _commands(command: Any, path: str) -> Iterator[str]:
    yield f"command {path}"
    arguments = [p for p in command.params if p.param_type_name == "argument"]
    for parameter in command.params:
        if parameter in arguments:
            names = [f"argument {path} {arguments.index(parameter) + 1}"]
            yield from [f"{names[0]} repeats"] if parameter.nargs == -1 else []
        else:
            value = "" if parameter.is_flag else " VALUE"
            names = [f"flag {path} {flag}{value}" for flag in (*parameter.opts, *parameter.secondary_opts)]
            yield from (f"{name} repeats" for name in names if parameter.multiple)
        for name in names:
            yield name
            yield from [f"{name} is required"] if parameter.required else []
            yield from (f"{name} = {choice}" for choice in _choices(parameter))
    for name, below in getattr(command, "commands", {}).items():
        yield from _commands(below, f"{path} {name}")


def _exit_codes() -> Iterator[str]:
    for name in ("RaftctlError", "UsageError", "NoQuorumError", "RefusedError"):
        yield f"exit-code {name} {find(name).exit_code}"
    yield from (f"exit-code check {level.name} {level.value}" for level in find("nagios:Level"))


def _routes() -> Iterator[str]:
    api = find("Api")
    node = SimpleNamespace(config=SimpleNamespace(monitoring=True))
    for route in api(*[node] * len(inspect.signature(api).parameters)).application().router.routes():
        yield f"route {route.method} {route.resource.canonical}"


def _metrics() -> Iterator[str]:
    sample = find("metrics:Sample")
    values: dict[str, Any] = {
        name: {"int": 1, "str": "db1"}[parameter.annotation]
        for name, parameter in inspect.signature(sample).parameters.items()
        if parameter.default is parameter.empty
    }
    if view := _optional("GroupView", None):
        values["group"] = view("")
    for family in text_string_to_metric_families(find("metrics:render")(sample(**values)).decode()):
        for one in family.samples:
            yield f"metric {one.name} is {family.type}"
            yield from (f"metric {one.name} label {label}" for label in one.labels)


def _keys() -> Iterator[str]:
    """The keys that raftctl asks an inventory for, hooks included, and those of `config set`."""
    fields = find("Fields")
    hosts = {f"db{n}": {"ansible_host": f"192.0.2.{n}"} for n in (1, 2, 3)}
    changeable = find("load:SETTINGS") | _optional("load:GROUP_SETTINGS", {})
    for engine in ("semi-sync", "group") if "group.consistency" in changeable else ("semi-sync",):
        document = {"all": {"children": {"orders": {"vars": {"raftctl": {"engine": engine}}, "hosts": hosts}}}}
        with mock.patch.object(fields, "raw", autospec=True, side_effect=fields.raw) as raw:
            find("parse_inventory")(yaml.safe_dump(document).encode())
        for call in raw.call_args_list:
            path = call.args[0].path(call.args[1])
            yield "inventory-key " + ".".join(part for part in path if part != "orders" and part not in hosts)
    yield from (f"config-key {name}" for name in changeable)


def _nodes(directory: Path) -> Iterator[ast.AST]:
    for path in sorted(directory.rglob("*.py")):
        yield from ast.walk(ast.parse(path.read_text()))


def _variables() -> Iterator[str]:
    """The environment variables that raftctl reads, and those that it sets for hooks."""
    for node in _nodes(PACKAGE):
        if isinstance(node, ast.Constant) and re.fullmatch(r"RAFTCTL_[A-Z_]+", str(node.value)):
            yield f"variable {node.value}"


def _playbook_variables() -> Iterator[str]:
    """The variables that a playbook defines, or reads with a default. Included files count for all playbooks."""
    directory = PACKAGE.parent / "playbooks"
    for path in [*directory.glob("*.yml"), *directory.glob("*/*")]:
        text, is_playbook = path.read_text(), path.parent == directory
        plays = yaml.safe_load(text) if is_playbook else []
        shared = [(directory / name).read_text() for play in plays for name in play.get("vars_files", ())]
        names = re.findall(r"(?<![\w.])(\w+) (?:\| default\(|is defined)", "".join([text, *shared]))
        names += [name for play in plays for name in play.get("vars", {})]
        names += [name for one in shared for name in yaml.safe_load(one)]
        yield from (f"playbook {path.name if is_playbook else '*'} {name}" for name in names)


_PRINTS = r"\b(emit|result)\(|^def \w*value\("


def _printed_objects() -> Iterator[str]:
    """The JSON objects that commands build in place, without a type: the keys of each, in one line.

    They stand in the function that prints them, or in one whose name ends with `value`."""
    for function in _nodes(PACKAGE / "cli"):
        if isinstance(function, ast.FunctionDef) and re.search(_PRINTS, ast.unparse(function)):
            assigned = [node for node in ast.walk(function) if isinstance(node, ast.Assign)]
            others = [one.value for one in assigned if ast.unparse(one.targets[0]) in ("body", "ranks", "styles")]
            unprinted = {node for value in others for node in ast.walk(value)}
            for node in ast.walk(function):
                if isinstance(node, ast.Dict) and node not in unprinted:
                    keys = [key.value for key in node.keys if isinstance(key, ast.Constant)]
                    yield from [f"object {' '.join(keys)}"] if keys else []


def surface() -> set[str]:
    """Everything that users and their programs can rely on."""
    return {
        *_commands(typer.main.get_command(find("cli.main:app")), "raftctl"),
        *_exit_codes(),
        *_routes(),
        *_metrics(),
        *_keys(),
        *_variables(),
        *_playbook_variables(),
        *_printed_objects(),
        *(f"answer {line}" for name, kind in ANSWERS.items() for line in facts_of(find(kind), name)),
        *(f"request {line}" for name, kind in REQUESTS.items() for line in facts_of(find(kind), name)),
        *(f"reason {one.value}" for kind in ("refusal:Reason", "Rejection", "Cause") for one in find(kind)),
        *(f"check-topic {topic.value}" for topic in find("nagios:Topic")),
    }


# --- for `record` ----------------------------------------------------------------------------------------


def _has_versions(state):
    """From 1.1.0 on, entries and snapshots may be in an envelope."""
    return hasattr(state, "cluster_version")


def command_of(entry):
    data = find("versions:unwrap")(entry.data) if _has_versions(find("ClusterState")()) else entry.data
    return codec.unpack(getattr(data, "content", data), find("AnyCommand"))  # from 1.6.0 on, it returns the envelope


def apply_entry(state, entry):
    return find("cluster.apply:apply")(state, command_of(entry), entry.index)


def compact(config_path: Path) -> None:
    """Replace most of a stopped member's log by a snapshot, as its controller does when the log is long."""
    config = yaml.safe_load(config_path.read_text())
    directory = Path(config["directory"]) / "raft"
    wal, log = find("Wal").open(directory, cluster_id=config["cluster_id"], node_id=config["node"])
    state, membership, covered = find("ClusterState")(), None, log.entries[: len(log.entries) * 3 // 4]
    for entry in covered:
        if entry.kind is find("EntryKind").COMMAND:
            state, _ = apply_entry(state, entry)
        elif entry.data:
            membership = msgspec.msgpack.decode(entry.data, type=find("consensus.membership:Membership"))
    last = covered[-1]
    data = find("versions:wrap")(state, state.cluster_version) if _has_versions(state) else codec.pack(state)
    wal.compact(find("Snapshot")(index=last.index, term=last.term, membership=membership, data=data))
    wal.close()


def main(sandbox: Path) -> None:
    for name, lines in {"surface.txt": surface(), "schema.txt": schema()}.items():
        (sandbox / name).write_text("\n".join(lines))
    compact(sandbox / "db2" / "controller.yaml")
    (sandbox / "commands.msgpack").write_bytes(codec.pack(command_examples()))
    (sandbox / "snapshot.msgpack").write_bytes(codec.pack(example(find("ClusterState"))))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
