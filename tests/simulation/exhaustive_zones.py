"""The start states of the exhaustive model with `durability: zone` (rule R20).

Unless its name says otherwise, each has db1 and db2 in zone a, and db3 and db4 in zone b. The model has no votes, so it
needs no witness. Four servers have many more states than three, so each start allows only the faults that matter."""

from __future__ import annotations

from functools import partial
from typing import Any

from tests.simulation.cluster.zones import move, setting
from tests.simulation.exhaustive_model import NAMES, replace
from tests.simulation.exhaustive_search import Start
from tests.support.builders.planner_builders import a_member
from tests.support.builders.settings import some_settings

_STRICT = some_settings(durability="zone", acknowledge_from="disk")
_AVAILABLE = replace(_STRICT, durability_policy="available")
_MEMORY = replace(_AVAILABLE, acknowledge_from="memory")
_ORDERS = {
    "turns zone on": partial(setting, durability="zone"),
    "turns zone off": partial(setting, durability="majority"),
    "chooses available": partial(setting, durability_policy="available"),
    "moves db1 to zone b": partial(move, member="db1", zone="b"),
    "moves db2 to zone b": partial(move, member="db2", zone="b"),
    "moves db3 to zone a": partial(move, member="db3", zone="a"),
}
_ALL_ACTIVE = {"passive": ()}
_MAJORITY = _ALL_ACTIVE | {"required_acks": 2}
_WRITE, _DECIDE = "a client writes to db1", "the leader decides"
_ACKED = (_WRITE, "db3 receives and acknowledges")
_DOWN = ("db1 crashes", "db1 looks", _DECIDE)
# db4 already acknowledges to the target of a switchover, and does not hear that it is to be passive there.
_FOLLOWS_TARGET = (
    *("a person asks for a switchover to db2", "db4 takes all its steps", "db4's controller is cut off"),
    *("a person moves db2 to zone b", _DECIDE, "db1 takes all its steps"),
)


def _start(name: str, *after: str, zones: str = "aabb", state: dict[str, Any] | None = None, **more: Any) -> Start:
    members = [replace(a_member(member), zone=zone) for member, zone in zip(NAMES, zones, strict=False)]
    near = tuple(member.name for member in members[1:] if member.zone == zones[0])
    changes = {"members": members, "passive": near, "required_acks": 1}
    usual: dict[str, Any] = {"settings": _STRICT, "crashes": 0, "silences": 0, "writes": 1, "targets": ()}
    return Start(name=name, data=len(zones), changes=changes | (state or {}), after=after, **(usual | more))


ZONE_STARTS = (
    _start("zones 1+1+1", zones="abc", crashes=1, silences=1),
    _start("zones 1+1", zones="ab", settings=_MEMORY, cuts=1, crashes=1, silences=1),
    _start("zones 2+2+1, failover begun", *_ACKED, *_DOWN, zones="aabbc", writes=0),
    _start("zones, strict", crashes=1, silences=1),
    _start("zones, available", settings=_AVAILABLE, crashes=1, silences=1),
    _start("zones, b is cut off", _WRITE, "zone b is cut off", settings=_AVAILABLE, crashes=1, writes=0),
    _start("zones, failover begun", *_ACKED, "db1's controller is cut off", _DECIDE, crashes=1),
    _start("zones, db2 is ahead", *_ACKED, _WRITE, "db2 receives", *_DOWN, cuts=1, writes=0),
    _start("zones, memory", *_ACKED, "db2 receives", settings=_MEMORY, cuts=2, writes=0),
    _start("zones, db3 leaves", *_ACKED, "db2 receives", "db3 crashes", "db3 looks", crashes=1, writes=0),
    _start("zones, switchover within", "a person asks for a switchover to db2", targets=("db2",), silences=1),
    _start("zones, switchover across", "a person asks for a switchover to db3", targets=("db3",), silences=1),
    _start(
        "zones, switchover given up",
        "a person asks for a switchover to db2",
        "db4 takes all its steps",
        _DECIDE,
        _DECIDE,
        targets=("db2", "db3"),
        wishes=1,
    ),
    _start("zones, db4 follows the target", *_FOLLOWS_TARGET, targets=("db2",), orders=_ORDERS),
    _start("zones, db2 becomes passive", _WRITE, "db2 receives and acknowledges", state=_ALL_ACTIVE, silences=1),
    _start("zones, turned on", state=_MAJORITY, silences=1),
    _start("zones, turned on while db2 leaves", zones="abab", state=_MAJORITY | {"locked": ("db2",)}),
    _start("zones, turned on without b", state=_MAJORITY | {"sync_set": ("db1", "db2"), "locked": ("db3", "db4")}),
    _start("zones, turned off", settings=some_settings(acknowledge_from="disk"), silences=1),
    _start("zones, a person changes them", *_ACKED, orders=_ORDERS, wishes=2, writes=0),
)
