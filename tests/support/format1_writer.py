"""A program for raftctl 0.1.0, not for today's: it writes files with that release's own code.

histories DIR COUNT   DIR/N/raft.wal with random commands, and in DIR/N/states.json the state after each entry
cluster DIR           the directories of db1, db2 and the witness w1, and the operator's credentials"""

from __future__ import annotations

import datetime as dt
import json
import random
import sys
from collections import Counter
from pathlib import Path

import msgspec
from raftctl.controller.gate_protocol import OPEN, TAILS, remember
from raftctl.controller.guard_protocol import GuardFiles, note_fencing
from raftctl.mysql.tail import ServerFiles

from raftctl.bootstrap import credentials
from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.codec import pack, to_json
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState, Engine, Member, MemberRole, Settings
from raftctl.consensus.membership import Membership
from raftctl.consensus.types import Entry, EntryKind, HardState, Snapshot
from raftctl.controller import config, incarnation
from raftctl.controller.fencing import Fenced
from raftctl.raftnode.wal import Wal

UUID = "3e11fa47-71ca-11e1-9e33-c80aa9429562"
STEPS = 200


def member(name: str, role: MemberRole = MemberRole.DATA, uid: str = "") -> Member:
    return Member(name, role, f"{name}:8007", f"{name}:8008", None if role == "witness" else f"{name}:3306", uid=uid)


def gtids(count: int) -> GTIDSet:
    return GTIDSet.parse(f"{UUID}:1-{count}")


def init(members: list[Member], durability: str = "majority") -> c.InitCluster:
    return c.InitCluster(
        cluster="orders",
        engine=Engine.SEMI_SYNC,
        members=tuple(members),
        settings=Settings(durability=durability),
        primary="db1",
        floor=gtids(5),
        sync_set=tuple(m.name for m in members if m.role == "data"),
        required_acks=0 if durability == "async" else 1,
    )


def candidates(state: ClusterState, rng: random.Random, index: int) -> list[c.AnyCommand]:
    """One command of each type. Many do not fit the state."""
    name, on = rng.choice(sorted(state.members)), {"based_on": state.version}
    some = tuple(m for m in state.sync_set if rng.random() < 0.7)
    acks, more, roles = rng.randrange(3), gtids(5 + index), list(MemberRole)
    cooldown = float(index)
    settings = Settings(rng.choice(["majority", "async", "all"]), rng.choice(["strict", "available"]), True, cooldown)
    proof = {"proof": rng.choice(list(c.Proof)), "reporters": some}
    return [
        init(list(state.members.values())),
        c.BeginFailover(**on, cause=rng.choice(list(c.Cause))),
        c.BeginSwitchover(**on, target=name),
        c.Promote(**on, **proof, target=name, certificate=more, sync_set=state.sync_set, required_acks=acks, locked=()),
        c.AbortSwitchover(**on, why="too slow"),
        c.CompletePromotion(**on),
        c.Lockout(**on, member=name, why="silent"),
        c.ShrinkSyncSet(**on, members=(name,), required_acks=acks, floor=more),
        c.Admit(**on, member=name),
        c.GrowSyncSet(**on, member=name),
        c.ChangeAcks(**on, required_acks=acks, source_acks=rng.randrange(3)),
        c.ForceMembers(incarnation=2, survivors=(name,), learners=(), target=name, certificate=more, branch="b"),
        c.ChangeSettings(replaces=state.settings_number, settings=settings),
        c.AddMember(**on, member=member(f"db{rng.randrange(5)}", rng.choice(roles), f"u{index}")),
        c.CompleteJoin(**on, member=name),
        c.BeginRemoval(**on, member=name),
        c.CancelRemoval(**on, member=name),
        c.RemoveMember(**on, member=name),
        c.SetMember(**on, member=name, role=rng.choice([*roles, None]), priority=acks),
        c.CompleteRetirement(**on, member=name),
        c.BeginRebuild(**on, member=name, server_uuid=UUID),
        c.CompleteRebuild(**on, member=name),
        c.PauseFailover(reason="maintenance", at_ms=index),
        c.ResumeFailover(),
        c.Record(kind="tail-cut", member=name, epoch=state.epoch, detail={"count": 2, "floor": "a key of a record"}),
    ]


def hardest(state: ClusterState, options: list[c.AnyCommand]) -> c.AnyCommand:
    """A command that later releases treat differently, if the state has one."""
    if state.retiring:
        name = state.retiring[0]
        if name not in state.sync_set:
            return c.CompleteRetirement(based_on=state.version, member=name)
        if name in state.locked:
            return c.ShrinkSyncSet(based_on=state.version, members=(name,), required_acks=state.required_acks)
        return c.Lockout(based_on=state.version, member=name, why="retires")
    if state.phase == "promoting":
        return c.CompletePromotion(based_on=state.version)
    if state.phase == "steady" and (others := [m.name for m in state.members.values() if m.role == "async"]):
        return c.SetMember(based_on=state.version, member=others[0], role=MemberRole.DATA)
    promote = next(option for option in options if isinstance(option, c.Promote))
    return msgspec.structs.replace(promote, proof=c.Proof.ASYNC_MAJORITY, reporters=(promote.target,))


def histories(directory: Path, count: int) -> None:
    applied: Counter[type] = Counter()
    for seed in range(count):
        rng = random.Random(seed)
        members = [member("db1"), member("db2"), member("db3", rng.choice(list(MemberRole)))]
        state, entries, states = ClusterState(), [], []
        command, snapshot = init(members, rng.choice(["majority", "async"])), None
        for index in range(1, STEPS + 1):
            state, outcome = apply(state, command, index)
            applied[type(command)] += outcome.applied
            entries.append(Entry(index, 1, EntryKind.COMMAND, pack(command)))
            short = msgspec.structs.replace(state, history=state.history[-1:])
            states.append({"command": type(command).__name__, "applied": outcome.applied, "state": short})
            if seed % 2 and index == STEPS // 4:
                snapshot = Snapshot(index, 1, Membership.of(state.members), pack(state))
            options = candidates(state, rng, index)
            if index < STEPS - 20:  # it leaves one member in the sync set, with which little else can happen
                options = [option for option in options if not isinstance(option, c.ForceMembers)]
            fitting = [option for option in options if apply(state, option, index)[1].applied]
            rarest = min(fitting, key=lambda option: applied[type(option)])
            command = rng.choice([rarest, rarest, rng.choice(fitting), rng.choice(options), hardest(state, options)])
        wal, _ = Wal.open(directory / str(seed), cluster_id="id", node_id="db1")
        wal.append(HardState(1, "db1"), entries)
        if snapshot:
            wal.compact(snapshot)
        wal.close()
        (directory / str(seed) / "states.json").write_bytes(to_json({"steps": states, "last": state}))


def cluster(directory: Path) -> None:
    """The second incarnation. db1 has an entry that db2 replaced in a later term, and w1 lags behind."""
    members = [member("db1"), member("db2"), member("w1", MemberRole.WITNESS)]
    names = [m.name for m in members]
    own, new = credentials.prepare(directory / "credentials", "orders", names[:2], now=dt.datetime.now(dt.UTC))
    (directory / "credentials").mkdir(parents=True)
    credentials.save(directory / "credentials", new)
    force = c.ForceMembers(incarnation=2, survivors=("db1",), learners=(), target="db1", certificate=gtids(9))
    shared = [
        Entry(1, 1, EntryKind.COMMAND, pack(init(members))),
        Entry(2, 2, EntryKind.CONFIG, Membership.of(["db1"], ["db2", "w1"]).encode()),
        Entry(3, 2, EntryKind.COMMAND, pack(force)),
        Entry(4, 2, EntryKind.CONFIG, Membership.of(names).encode()),
    ]
    logs = {
        "db1": [*shared, *(Entry(n, 2, EntryKind.COMMAND, pack(c.PauseFailover(reason="replaced"))) for n in (5, 6))],
        "db2": [*shared, Entry(5, 3, EntryKind.COMMAND, pack(c.PauseFailover(reason="committed")))],
        "w1": shared[:3],
    }
    terms = {"db1": HardState(2, "db1"), "db2": HardState(3, "db2"), "w1": HardState(4, "w1")}
    for one in members:
        home, state = directory / one.name, directory / one.name / "state"
        for number, entries in ((1, shared[:1]), (2, logs[one.name])):
            log = incarnation.log_directory(state, number)
            wal, _ = Wal.open(log, cluster_id=own.secrets.cluster_id, node_id=one.name)
            wal.append(terms[one.name], entries)
            wal.close()
        incarnation.adopt(state, 2, "branch")
        settings = config.ControllerConfig(
            cluster="orders",
            cluster_id=own.secrets.cluster_id,
            node=one.name,
            directory=str(state),
            secrets_file=str(home / "secrets.json"),
            raft=config.RaftConfig(listen=one.raft),
            api=config.ApiConfig(listen=one.api, cert="node.crt", key="node.key", ca="ca.crt"),
            peers={m.name: m for m in members},
            mysql=config.MySQLConfig(socket="sock", host=one.name, port=3306, gate_seconds=7.0) if one.mysql else None,
            services=config.ServicesConfig(kind="systemd"),
            hooks={"fence": "/bin/true"},
        )
        (home / "controller.yaml").write_bytes(config.dump(settings))
        (home / "secrets.json").write_bytes(config.dump_secrets(own.secrets))
        (home / "secrets.json").chmod(0o600)
    state = directory / "db1" / "state"
    remember(state, ServerFiles("/", "/binlog.index", "/ibdata1", 33062))
    note_fencing(
        GuardFiles(state), by="guard of db1", why="no lease", fenced=Fenced(fenced=True, killed=False, rungs=())
    )
    GuardFiles(state).memory.write_text(json.dumps({"ttl": 4.0}))
    (state / OPEN).touch()
    (state / TAILS).mkdir()
    (state / TAILS / "binlog.000002-at-4").write_bytes(b"transactions")


if __name__ == "__main__":
    if sys.argv[1] == "histories":
        histories(Path(sys.argv[2]), int(sys.argv[3]))
    else:
        cluster(Path(sys.argv[2]))
