"""Rows on replication that somebody has set up by hand: GTIDs, channels, filters, and replicas outside the cluster."""

from __future__ import annotations

from typing import Final

from raftctl.advice import Advice, Verbatim
from raftctl.cluster.state import Engine, MemberRole
from raftctl.mysql.observe.running_facts import LOSSY
from raftctl.mysql.observe.server_facts import REPLICATION_FILTERS, filter_texts
from raftctl.mysql.requirements.row import NOT_PROMOTABLE, REFUSE, WARN, Others, Section, Seen, Server
from raftctl.reports.observation import outsiders

ROWS: Final = Section("Replication")

_NET_TIMEOUT_DEFAULT_SECONDS: Final = 60
_NET_TIMEOUT_SECONDS_MAX: Final = 30
_BINLOG_SECONDS_MIN: Final = 3600


@ROWS.row(
    "gtids-in-use",
    REFUSE,
    "settings",
    violated_if="`gtid_mode` is not ON, and the server has tables or a replication channel",
    why="raftctl needs GTIDs, and turning them on at once would break replicas that it cannot see",
    fix=Advice(
        "turn GTIDs on online. Finish each step on all servers, also on replicas outside the cluster: ",
        Verbatim("SET GLOBAL enforce_gtid_consistency = WARN"),
        ", and check the error log; then = ON; ",
        Verbatim("SET GLOBAL gtid_mode = OFF_PERMISSIVE"),
        "; then = ON_PERMISSIVE; wait until Ongoing_anonymous_transaction_count is 0 and all replicas have caught up; "
        "then = ON. Add both settings to the option files",
    ),
)
def _gtids_in_use(server: Server, _: Others) -> str | None:
    facts = server.facts
    if server.is_on("gtid_mode") or not (facts.channels or (facts.tables and facts.tables.total)):
        return None
    return f"gtid_mode is {server.value('gtid_mode')} on a server that is in use"


@ROWS.row(
    "other-channels",
    REFUSE,
    "data",
    violated_if="a named replication channel exists that is not a source's, even a stopped one",
    why="raftctl neither starts nor moves it, and on a replica its transactions are errant",
    fix=Advice(
        "run ",
        Verbatim("RESET REPLICA ALL FOR CHANNEL ..."),
        " If the channel is needed, see `raftctl source add --help`",
    ),
)
def _other_channels(server: Server, _: Others) -> str | None:
    named = [channel for channel in server.facts.channels if channel.name]
    state = {None: "", True: " (running)", False: " (stopped)"}
    sources = [f"{one.source_host}:{one.source_port} on the channel {one.name!r}{state[one.runs]}" for one in named]
    return f"replicates from {', and '.join(sources)}" if named else None


@ROWS.row(
    "delayed-replica",
    NOT_PROMOTABLE,
    "data",
    violated_if="a data member's channel has a `SOURCE_DELAY`",
    why="it could take over only after that delay, so its controller removes the delay",
    fix=Advice(
        "run ",
        Verbatim(
            "STOP REPLICA SQL_THREAD FOR CHANNEL ''; CHANGE REPLICATION SOURCE TO SOURCE_DELAY = 0 FOR CHANNEL ''; "
            "START REPLICA FOR CHANNEL ''"
        ),
        ". Or give it `raftctl_role: async`, which keeps a delay",
    ),
)
def _delayed_replica(server: Server, _: Others) -> str | None:
    delay = max((channel.delay_seconds for channel in server.facts.channels if not channel.name), default=0)
    return f"SOURCE_DELAY is {delay} s" if delay and server.role is MemberRole.DATA else None


@ROWS.row(
    "replica-state-in-files",
    REFUSE,
    "settings",
    violated_if="before bootstrap, a replica has `master_info_repository` or `relay_log_info_repository` = FILE",
    why="a restart does not convert the files of parallel workers, and a failed bootstrap could not restore the source",
    fix=Advice(
        "run ",
        Verbatim(
            "STOP REPLICA; SET GLOBAL master_info_repository = 'TABLE', relay_log_info_repository = 'TABLE'; START "
            "REPLICA FOR CHANNEL ''"
        ),
        " and for each channel of your own. Remove both options from the option file",
    ),
)
def _state_in_files(server: Server, _: Others) -> str | None:
    names = [name for name in ("master_info_repository", "relay_log_info_repository") if server.value(name) == "FILE"]
    is_replica = bool(server.facts.channels) and not server.is_set_up
    return f"this replica has {' and '.join(names)} = FILE" if names and is_replica else None


def _filters(server: Server) -> set[str]:
    """Return the server's filters as `option = rule`, except those that only ignore a schema without data."""
    replicate = server.facts.replication_filters
    if replicate is None:
        replicate = tuple((option, rule) for option, rule in server.options.items() if option in REPLICATION_FILTERS)
    filters = filter_texts((*replicate, *(server.facts.binlog_filters or ())))
    is_lossy = "ALL_LOSSY" in server.value("replica_type_conversions").split(",")
    return filters | {LOSSY} if is_lossy and server.profile.engine.traits.uses_channel else filters


def own_filters(server: Server, others: Others) -> set[str]:
    """Return the filters that make this server's data differ from those of another data member."""
    if server.profile.engine.traits.vets_members:
        return _filters(server)  # MySQL allows none in a group
    return {
        one
        for other in others.servers
        if other.role is MemberRole.DATA
        for one in _filters(server) - _filters(other)
        if (other.facts.binlog_filters if one.startswith("binlog") else other.facts.replication_filters) is not None
    }


@ROWS.row(
    "own-filters",
    NOT_PROMOTABLE,
    "data",
    compares=True,
    violated_if="a `replicate_*` or `binlog_*_db` filter, or with semi-sync `ALL_LOSSY`, is missing on another data "
    "member. Or a new data member lacks one that all others have. With `engine: group`, any filter counts. Ignoring "
    "`sys`, `information_schema` or `performance_schema` does not",
    why="members can have the same GTIDs but other rows, so a failover would lose acknowledged writes",
    fix="remove the filter and restart mysqld. If it has dropped rows, rebuild the members that lack them",
)
def _unequal_filters(server: Server, others: Others) -> str | Seen | None:
    if own := own_filters(server, others):
        return f"it filters with {', '.join(sorted(own))}"
    members = [other for other in others.servers if other.is_set_up and other.role is MemberRole.DATA]
    if server.is_set_up or server.role is not MemberRole.DATA or len(members) < 2:
        return None
    lacking = ", ".join(sorted(set.intersection(*(own_filters(member, Others([server])) for member in members))))
    fix = "set the same filter here, or first remove it from the members: see docs/operate/replication.md"
    return Seen(f"it lacks {lacking}, so all replicas that have it would become unfit", fix) if lacking else None


@ROWS.row(
    "common-filters",
    WARN,
    "data",
    engine=Engine.SEMI_SYNC,
    compares=True,
    violated_if="all data members have the same filter",
    why="what the filter drops is only on the primary, and a failover or switchover loses it",
    fix="remove the filter on all members, unless these data may be lost",
)
def _common_filters(server: Server, others: Others) -> str | None:
    common = _filters(server) - own_filters(server, others)
    return f"all data members filter with {', '.join(sorted(common))}" if common else None


@ROWS.row(
    "init-replica",
    REFUSE,
    "settings",
    violated_if="`init_replica` has a statement other than SET",
    why="it runs at each start of the applier, where a write is an errant transaction and an error stops replication",
    fix=Advice("run ", Verbatim("SET GLOBAL init_replica = ''"), ", and remove it from the option file"),
)
def _init_replica(server: Server, _: Others) -> str | None:
    statements = [part.strip().upper() for part in server.value("init_replica").split(";") if part.strip()]
    return None if all(one.startswith("SET") for one in statements) else "init_replica does more than SET"


def _outsiders(server: Server, others: Others, *, acknowledging: bool) -> str:
    """Name the readers of `server` that are not members. Nothing, unless every member is known."""
    found = outsiders(server.facts.readers, {other.name: other.facts.server_uuid for other in others.servers})
    counts = server.profile.engine.traits.counts_acks
    return ", ".join(str(one) for one in found if others.are_all and (one.acknowledges and counts) == acknowledging)


@ROWS.row(
    "outside-semi-sync-replicas",
    WARN,
    "data",
    engine=Engine.SEMI_SYNC,
    compares=True,
    violated_if="a server that is not a member reads the binary log with semi-sync",
    why="MySQL counts its acknowledgements like a member's. So commits wait for one more, a failover may take longer, "
    "and writes are less safe for a moment when it connects",
    fix="on that replica, turn `rpl_semi_sync_replica_enabled` (or `rpl_semi_sync_slave_enabled`) off, also in its "
    "option file, and restart its I/O thread. Or make it a member",
)
def _outside_semi_sync(server: Server, others: Others) -> str | None:
    found = _outsiders(server, others, acknowledging=True)
    return f"replicas that are not members use semi-sync: {found}" if found else None


@ROWS.row(
    "outside-replicas",
    WARN,
    "data",
    compares=True,
    violated_if="a replica or CDC tool that is not a member reads the binary log",
    why="raftctl does not point it to a new primary, and it may receive transactions that a failover removes",
    fix="see docs/operate/replication.md. Or add a replica with `raftctl_role: async`",
)
def _outside_replicas(server: Server, others: Others) -> str | None:
    found = _outsiders(server, others, acknowledging=False)
    return f"readers of the binary log that are not members: {found}" if found else None


@ROWS.row(
    "binlog-encryption",
    WARN,
    "settings",
    engine=Engine.SEMI_SYNC,
    violated_if="`binlog_encryption` is ON",
    why="raftctl cannot cut unacknowledged transactions from an encrypted binary log, so a crashed primary may need "
    "a rebuild",
    fix="allow for the time of a CLONE after a failover, or encrypt the file system instead",
)
def _binlog_encryption(server: Server, _: Others) -> str | None:
    return "binlog_encryption is ON" if server.is_on("binlog_encryption") else None


@ROWS.row(
    "binlog-retention",
    WARN,
    "settings",
    violated_if="binary logs expire in less than an hour",
    why="a member that is away for longer may need a rebuild",
    fix="raise `binlog_expire_logs_seconds`",
)
def _binlog_retention(server: Server, _: Others) -> str | None:
    seconds = server.number("binlog_expire_logs_seconds")
    is_short = 0 < seconds < _BINLOG_SECONDS_MIN and server.value("binlog_expire_logs_auto_purge") != "OFF"
    return f"binlog_expire_logs_seconds is {seconds}" if is_short else None


@ROWS.row(
    "relay-log-purge",
    WARN,
    "settings",
    violated_if="`relay_log_purge` is OFF, as MHA needs it",
    why="relay logs fill the disk unless a job deletes them, and raftctl does not need applied ones",
    fix="set `relay_log_purge = ON`, and stop MHA's purge_relay_logs job",
)
def _relay_log_purge(server: Server, _: Others) -> str | None:
    return "relay_log_purge is OFF" if server.value("relay_log_purge") == "OFF" else None


@ROWS.row(
    "relay-log-space",
    WARN,
    "settings",
    engine=Engine.SEMI_SYNC,
    violated_if="a data member has a `relay_log_space_limit`",
    why="a replica that is that far behind stops acknowledging, so writes may wait",
    fix="remove `relay_log_space_limit` and restart mysqld, or watch the lag",
)
def _relay_log_space(server: Server, _: Others) -> str | None:
    limit = server.number("relay_log_space_limit")
    return f"relay_log_space_limit is {limit}" if limit and server.role is MemberRole.DATA else None


@ROWS.row(
    "replica-timeout",
    WARN,
    "settings",
    engine=Engine.SEMI_SYNC,
    violated_if="`replica_net_timeout` is above 30. Bootstrap replaces MySQL's default",
    why="after a network fault, a replica can wait that long before it connects again",
    fix="set `replica_net_timeout = 5`",
)
def _replica_timeout(server: Server, _: Others) -> str | None:
    seconds = server.number("replica_net_timeout")
    is_replaced = seconds == _NET_TIMEOUT_DEFAULT_SECONDS and not server.is_set_up
    return f"replica_net_timeout is {seconds}" if seconds > _NET_TIMEOUT_SECONDS_MAX and not is_replaced else None


@ROWS.row(
    "replica-packet-size",
    WARN,
    "settings",
    compares=True,
    violated_if="`replica_max_allowed_packet` is below another member's `max_allowed_packet`",
    why="a large row stops replication",
    fix="remove `replica_max_allowed_packet` from the option file: its default is 1 GiB",
)
def _replica_packet_size(server: Server, others: Others) -> str | None:
    limit = server.number("replica_max_allowed_packet")
    for other in others.servers:
        if 0 < limit < (sent := other.number("max_allowed_packet")):
            return f"replica_max_allowed_packet is {limit}, but {other.name}'s max_allowed_packet is {sent}"
    return None
