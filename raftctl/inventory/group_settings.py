"""Read the inventory's section `group`: the settings of MySQL Group Replication."""

from __future__ import annotations

from typing import Any, Final

from raftctl.cluster.settings.defaults import USUAL
from raftctl.cluster.state import Engine
from raftctl.inventory.fields import Fields, fault

CHANGEABLE: Final = (
    "single_primary_mode",
    "member_expel_timeout",
    "unreachable_majority_timeout",
    "exit_state_action",
    "consistency",
)
EXPEL_TIMEOUT_MAX: Final = 3600  # MySQL's limits, in seconds
MAJORITY_TIMEOUT_MAX: Final = 31_536_000
EXIT_STATE_ACTIONS: Final = ("READ_ONLY", "OFFLINE_MODE", "ABORT_SERVER")
CONSISTENCY: Final = ("EVENTUAL", "BEFORE_ON_PRIMARY_FAILOVER", "BEFORE", "AFTER", "BEFORE_AND_AFTER")
_FIELDS: Final = {name: f"group_{name}" for name in CHANGEABLE} | {"group_name": "group_name"}  # key -> Settings field
_UUID: Final = r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"

# Settings that users cannot set: name -> (the reason, what to do instead).
CHOSEN: Final = {
    "bootstrap_group": (
        "would create a second group beside the first one",
        "`raftctl bootstrap` creates the group. If all members have left the group, `raftctl failover` starts it again",
    ),
    "force_members": (
        "can create two groups that both accept writes",
        "`raftctl force-members` continues with the survivors, and checks first that this is safe",
    ),
    "start_on_boot": (
        "is always OFF: the controller starts Group Replication, because it knows whether the member may join",
        "remove it",
    ),
    "communication_stack": (
        "is always MYSQL. raftctl locks a member's account to keep the member out, and this does not work with XCOM",
        "remove it. An existing group keeps XCOM until raftctl bootstraps the group again",
    ),
    "local_address": ("is the host's address and MySQL port", "set raftctl_address and raftctl_mysql_port"),
    "group_seeds": ("is computed from the list of members", "see `raftctl member`"),
    "member_weight": ("comes from raftctl_priority", "`raftctl member set NAME priority=NUMBER` changes it"),
}


def group_settings(top: Fields, engine: Engine) -> dict[str, Any]:
    """Return the values in the section `group`, keyed as in `Settings`. Raises UsageError."""
    if top.raw("group") is not None and engine is not Engine.GROUP:
        top.fault("group", "has no effect without `engine: group`", hint="set that as well, or remove this section")
    section = top.section("group")
    for name, (why, instead) in CHOSEN.items():
        if section.raw(name) is not None:
            section.fault(name, why, hint=instead)
    found: dict[str, Any] = {
        "group_name": section.text("group_name", "", pattern=_UUID, form="a UUID in lower case"),
        "group_single_primary_mode": section.boolean("single_primary_mode", USUAL.group_single_primary_mode),
        "group_member_expel_timeout": section.integer(
            "member_expel_timeout", USUAL.group_member_expel_timeout, low=0, high=EXPEL_TIMEOUT_MAX
        ),
        "group_unreachable_majority_timeout": section.integer(
            "unreachable_majority_timeout", USUAL.group_unreachable_majority_timeout, low=0, high=MAJORITY_TIMEOUT_MAX
        ),
        "group_exit_state_action": section.word("exit_state_action", USUAL.group_exit_state_action, EXIT_STATE_ACTIONS),
        "group_consistency": section.word("consistency", USUAL.group_consistency, CONSISTENCY),
    }
    section.done(refused=CHOSEN)
    return {field: found[field] for name, field in _FIELDS.items() if section.raw(name) is not None}


def refuse_group_setting(where: tuple[str, ...], name: str) -> None:
    """Raise UsageError if `name` is a Group Replication setting that users cannot change."""
    section, _, key = name.rpartition(".")
    key = key.removeprefix("group_replication_")
    if section in ("", "group") and key in CHOSEN:
        why, instead = CHOSEN[key]
        fault((*where, "group", key), why, hint=instead)
    if section == "group" and key == "group_name":
        fault((*where, "group", key), "cannot change while the group exists", hint="set it before `raftctl bootstrap`")
