"""Before a planned stop leaves a MySQL group with too few members, stop the group's writes (`strict`).

The primary's controller does that too, but only after the member has left. It also allows writes again."""

from __future__ import annotations

from typing import Final

from raftctl.client.api import split_address
from raftctl.cluster.group import members_needed, present_members
from raftctl.cluster.group_view import GroupState, GroupView
from raftctl.cluster.state import ClusterState, Phase
from raftctl.errors import MySQLError
from raftctl.mysql import fencing
from raftctl.mysql.connection.certificates import expect
from raftctl.mysql.connection.client import Endpoint, Password, connect
from raftctl.mysql.group.plugin import read_view
from raftctl.mysql.users import FENCER_USER

CALL_SECONDS: Final = 2.0


def primaries_to_close(state: ClusterState, me: str, group: GroupView) -> list[str]:
    """Return the members that must stop their writes before `me` leaves `group`."""
    is_needed = group.state is GroupState.ONLINE and present_members(group) == members_needed(state)
    if state.settings.durability_policy != "strict" or state.phase is not Phase.STEADY or not is_needed:
        return []
    primaries = {member.address for member in group.members if member.is_primary and group.has_majority}
    return [name for name in state.data_members if name != me and state.members[name].mysql in primaries]


def stop_writes(state: ClusterState, me: str, own: Endpoint, fencer_password: Password) -> str:
    """Make the primary read-only if it needs this member. Return what was done, "" if nothing."""
    closed = []
    try:
        with connect(own, connect_timeout=CALL_SECONDS, timeout=CALL_SECONDS) as conn:
            group = read_view(conn)
    except MySQLError:
        return ""  # a mysqld that does not answer cannot leave its group either
    for name in primaries_to_close(state, me, group):
        if (certificate := state.certificates.get(name)) is None:
            continue
        host, port = split_address(state.members[name].mysql or "")
        there = Endpoint(user=FENCER_USER, password=fencer_password, host=host, port=port, tls=expect(certificate))
        try:
            with connect(there, connect_timeout=CALL_SECONDS, timeout=CALL_SECONDS) as conn:
                if fencing.is_read_only(conn, timeout=CALL_SECONDS):
                    continue  # a person may want that. The controller undoes only what this account has set
                if fencing.set_super_read_only(conn, timeout=CALL_SECONDS):
                    closed.append(name)
        except MySQLError as error:
            return f"too few members stay in the group, and {name} cannot be made read-only: {error}"
    return f"too few members stay in the group: writes stop on {', '.join(closed)}" if closed else ""
