"""Lives of a cluster state, as commands that are drawn at random. Most fit the state, and many do not."""

from collections import Counter

from msgspec.structs import replace

from raftctl.cluster import commands as c
from raftctl.cluster.apply import apply
from raftctl.cluster.settings.defaults import differing
from raftctl.cluster.settings.timers import asked_for
from raftctl.cluster.state import (
    AccessRole,
    Credential,
    Engine,
    MemberRole,
    OutsideSource,
    ServerCertificate,
    Settings,
    SourceLogin,
)
from tests.support.builders.planner_builders import a_member, an_init, gtids

# What the lowest cluster version can hold
PLAIN = Settings(acknowledge_from="disk", when_slow="warn")
_CHANGES = {
    "durability": ("majority", "all", "async", "zone", "1", "2", "07", "0", "both"),
    "durability_policy": ("strict", "available", "lax"),
    "acknowledge_from": ("disk", "memory"),
    "election_timeout": (0.2, 1.0, 3.0),
    "failover_prefer_zone": ("", "a", "b", "\n"),
    "when_slow": ("warn", "switchover"),
    "vip_address": ("", "192.0.2.50/24", "192.0.2.0/24", "127.0.0.1/8", "2001:db8::5/64", "2001:DB8::5/64", "x"),
    "vip_interface": ("", "eth0", "-"),
    "switchover_grace": (3.0, 600.0, 601.0),
    "rebuild_max_bandwidth": (0, 1 << 20, 2 << 20),
    "group_single_primary_mode": (True, False),
    "mysqld": ({}, {"max_connections": "500"}),
}


def _member(name, role=MemberRole.DATA, **changes):
    return replace(a_member(name, role=role), zone="ab"[int(name[-1]) % 2], **changes)


def founding(rng):
    members = (*(_member(f"db{n}") for n in (1, 2, 3)), _member("db4", rng.choice(list(MemberRole))))
    return an_init(members=members, engine=rng.choice([Engine.SEMI_SYNC, *Engine]), settings=PLAIN, at_ms=5)


def _of_primary(state, rng, name, index):
    on, more = {"based_on": state.version}, gtids(f"A:1-{50 + index}")
    some = tuple(m for m in state.sync_set if rng.random() < 0.9)
    by, motive = rng.choice(
        [
            ("ann", c.Motive.REQUESTED),
            ("raftctl", c.Motive.AUTOMATIC),
            (f"planned stop of {state.primary}", c.Motive.AUTOMATIC),
            ("failover.when_slow", c.Motive.SLOW_PRIMARY),
        ]
    )
    loss = {"accepts_loss": True, "loss": "writes may be lost", "by": "ann"} if rng.random() < 0.3 else {}
    proofs = [proof for proof in c.Proof if state.stand_in or proof is not c.Proof.WITNESS_FENCED]
    promotion = {"proof": rng.choice(proofs), "reporters": some, "required_acks": rng.randrange(2), "locked": ()}
    passive = tuple(m for m in some if m != name and rng.random() < 0.1)
    return [
        c.BeginFailover(**on, cause=rng.choice(list(c.Cause)), target=rng.choice(["", name]), why="lost", **loss),
        *([c.AcceptLoss(epoch=state.epoch, by="ann")] if state.phase == "failover" else []),
        c.BeginSwitchover(**on, target=name, early=some[: rng.randrange(2)], by=by, motive=motive),
        c.StopWrites(**on),
        c.Promote(**on, **promotion, target=name, target_gtids=more, sync_set=state.sync_set, passive=passive),
        c.AbortSwitchover(**on, why="too slow"),
        c.CompletePromotion(**on),
        c.FollowGroup(**on, primary=name),
        c.Lockout(**on, member=name, why="silent"),
        c.ShrinkSyncSet(**on, members=(name,), required_acks=rng.randrange(2), required_gtids=more),
        c.Admit(**on, member=name),
        c.GrowSyncSet(**on, member=name, passive=rng.random() < 0.1),
        c.ChangeAcks(**on, required_acks=rng.randrange(3), source_acks=rng.randrange(3)),
        c.ForceMembers(
            incarnation=state.incarnation + 1,
            survivors=(name,),
            learners=(),
            target=name,
            target_gtids=more,
            demoted=tuple(m for m in state.members if rng.random() < 0.1),
            by="ann",
        ),
    ]


def _of_members(state, rng, name, index):
    on, roles = {"based_on": state.version, "member": name}, list(MemberRole)
    new = _member(f"db{rng.randrange(1, 7)}", rng.choice(roles), uid=f"u{index}", vote=rng.random() < 0.8)
    by, from_primary = rng.choice(["ann", "raftctl"]), rng.random() < 0.5
    why = "requested" + ", as a copy of the primary" * from_primary
    stop = state.stops.get(name)
    return [
        c.AddMember(based_on=state.version, member=new, by="ann"),
        c.CompleteJoin(**on),
        c.BeginRemoval(**on),
        c.CancelRemoval(**on),
        c.RemoveMember(**on),
        c.SetMember(**on, role=rng.choice([*roles, None]), priority=index % 3, vote=rng.choice([None, None, False])),
        c.CompleteRetirement(**on),
        c.BeginRebuild(
            **on, server_uuid=f"u{index}", why=why, by=by, is_accepted=by == "ann", from_primary=from_primary
        ),
        c.AcceptRebuild(member=name, by="ann"),
        c.CancelRebuild(member=name, by="ann"),
        c.CompleteRebuild(**on, is_cancelled=name in state.cancelled_rebuilds),
        c.AnnounceStop(member=name, is_restart=rng.random() < 0.5, by="ann"),
        c.EndStop(member=name, announcement=stop.index if stop else 0),
        c.DrainMember(**on, seconds=rng.choice([0, 60, -1]), reason="backup"),
        c.Undrain(member=name),
        c.LearnCertificate(member=name, certificate=ServerCertificate(rng.choice([b"1", b"2"]))),
        c.Record(kind="fenced", member=name, epoch=state.epoch, detail={"count": 2}),
    ]


def _of_settings(state, rng):
    changes = {name: rng.choice(_CHANGES[name]) for name in rng.sample(sorted(_CHANGES), rng.randrange(1, 3))}
    source = OutsideSource(rng.choice(["rds", "-"]), "0123abcd", SourceLogin("rds.example", 3306, "move"))
    wanted = replace(asked_for(state), **changes)
    chosen = differing(asked_for(state), wanted)  # before the rise, the log cannot tell of others
    return [
        c.ChangeSettings(replaces=state.settings_number, settings=wanted, chosen=chosen, by="ann"),
        c.PreferZone(by="ann"),
        c.AdvanceTimers(serial=state.timers.serial if state.timers else 0),
        c.PauseFailover(reason="maintenance", seconds=rng.choice([0, 0, 60])),
        c.ResumeFailover(),
        c.GrantAccess(credential=Credential(rng.choice(["bob", "db1"]), "a" * 32, AccessRole.VIEWER, 10**12, "01")),
        c.RevokeAccess(name="bob"),
        c.SetSource(source=source, copied=rng.choice([gtids(""), gtids("B:1-5")])),
        c.RemoveSource(name="rds"),
    ]


class Drawing:
    """Prefers the types of commands that have been applied least often. `applied` counts them."""

    def __init__(self):
        self.applied = Counter()

    def command(self, state, rng, index, *, may_misfit=True):
        name = rng.choice(sorted(state.members))
        options = [
            *_of_primary(state, rng, name, index),
            *_of_members(state, rng, name, index),
            *_of_settings(state, rng),
        ]
        if rng.random() < 0.97:  # it leaves one member in the sync set, with which little else can happen
            options = [one for one in options if not isinstance(one, c.ForceMembers)]
        short = replace(state, history=())
        fitting = [one for one in options if apply(short, one, index)[1].applied]
        rarest = min(fitting, key=lambda one: self.applied[type(one)])
        changes_settings = [one for one in options if isinstance(one, c.ChangeSettings) and may_misfit]
        chosen = rng.choice(
            [rarest, rng.choice(fitting), rng.choice(options if may_misfit else fitting)] * 2 + changes_settings
        )
        self.applied[type(chosen)] += chosen in fitting
        return replace(chosen, at_ms=1000 * index)
