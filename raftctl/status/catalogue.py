"""The catalogue of the problems that `raftctl status` reports.

A new code needs one entry here, and the line in `issues.py` that raises it. Health, its place as a cause or an effect,
its advice, `raftctl check`, messages, alert rules and docs/reference/problems.md follow from the entry. Other programs
read the codes: never change one."""

from __future__ import annotations

import enum
from typing import Final

from raftctl.advice import Advice, Command, Steps, Verbatim
from raftctl.cluster.events import Event, Severity
from raftctl.planner.refusal import DRAIN, FAILOVER, FORCED_FAILOVER, REBUILD, REJOIN, REMOVE, SWITCHOVER
from raftctl.reports.clocks import CLOCK_FIX, CLOCKS_APART_SECONDS
from raftctl.reports.facts import STUCK_SECONDS
from raftctl.status.entry import Attention, Case, Depth, Entry, Form, Loss, Topic, Urgency, WaitsFor

LOG_HOURS_MIN: Final = 12  # a witness's log should outlast a night
LOG_SHARE_MAX: Final = 0.75
_LOGS: Final = Command("logs {member}")
_BOOTSTRAP: Final = Command("bootstrap")
_DOCTOR: Final = Command("doctor")
_MAKE_ROOM: Final = Advice(
    "bring a replica back, free some space on {member}, or raise witness.max_log. To go on with fewer copies, and "
    "lose the new writes if the primary's disk is lost, run ",
    Command("config set durability_policy=available"),
)


class IssueCode(enum.StrEnum):
    entry: Entry

    def __new__(cls, entry: Entry) -> IssueCode:
        code = str.__new__(cls, entry.code)
        code._value_, code.entry = entry.code, entry
        return code

    @property
    def critical(self) -> bool:
        return self.entry.is_critical

    @property
    def is_outage(self) -> bool:
        """Whether it is critical for the running cluster, and not only for its backups."""
        return self.critical and self.entry.concerns_availability

    # Writes do not work, or are not safe
    NO_QUORUM = Entry(
        "no-quorum",
        meaning="too few controllers reach each other: more than half must. Nothing fails over. The primary stops "
        "accepting writes after a few seconds, unless enough replicas still receive from it",
        severity=Severity.CRITICAL,
        topics=(Topic.QUORUM,),
        advice=Advice(
            "start the missing hosts or their controllers. If they are permanently lost, see ",
            Command("force-members --help"),
        ),
        manual="If they run, repair the network between them",
        follows=(Loss.QUORUM,),
        begun="quorum lost",
        ended="the quorum is back",
    )
    NO_PRIMARY = Entry(
        "no-primary",
        meaning="no member is the primary now. During a change this is normal, usually for less than a second",
        severity=Severity.CRITICAL,
        topics=(Topic.PRIMARY,),
        stops_writes=True,
        advice="wait some seconds. If there is still no primary, start the members that are down: without them, "
        "raftctl cannot choose a primary",
        waits_for=WaitsFor.LEADER,
        follows=(Loss.PRIMARY, Loss.QUORUM),
        ended="there is a primary again",
    )
    PRIMARY_NOT_WRITABLE = Entry(
        "primary-not-writable",
        meaning="the chosen primary does not accept writes",
        severity=Severity.CRITICAL,
        topics=(Topic.PRIMARY,),
        stops_writes=True,
        advice=Advice("wait: raftctl repairs or replaces it. If it does not, see ", Command("explain")),
        waits_for=WaitsFor.LEADER,
        follows=(Loss.ITSELF, Loss.QUORUM, Loss.REQUIRED_REPLICAS),
        begun="the primary {member} is not writable",
        ended="the primary is writable again",
        ends_with_backlog=True,
    )
    PRIMARY_UNREACHABLE = Entry(
        "primary-unreachable",
        meaning="nobody reaches the primary, and no failover has begun: it is paused or off, or no replica can take "
        "over",
        severity=Severity.CRITICAL,
        topics=(Topic.PRIMARY,),
        advice=Steps(
            "check its host",
            Advice("If automatic failover is off, run ", FAILOVER),
            Advice("If the host is permanently lost, see ", Command("force-members --help")),
        ),
        follows=(Loss.ITSELF,),
        begun="the primary {member} is unreachable",
        ended="the primary is reachable again",
        alert_unless="no-quorum",  # its mysqld may be writing then (rule R14), and no other controller can tell
    )
    ACKS_SHORT = Entry(
        "acks-short",
        meaning="too few replicas can acknowledge, even with a witness that stands in, so writes wait. Also if they "
        "are connected, but commits have waited for 5 s",
        severity=Severity.CRITICAL,
        topics=(Topic.REPLICATION,),
        stops_writes=True,
        advice=Steps(
            "start the missing replicas, and check the disks of the others",
            Advice("If they run but cannot connect to {member}, run ", FAILOVER),
            Advice(
                "To write without them, at the risk of losing those writes, run ",
                Command("config set durability_policy=available"),
            ),
        ),
        manual="A firewall may block the primary's MySQL port",
        follows=(Loss.REQUIRED_REPLICAS, Loss.STAND_IN),
        begun="writes wait for replicas",
        ended="writes no longer wait for replicas",
    )
    WRITES_STALLED = Entry(
        "writes-stalled",
        meaning="writes have begun on the primary, and none has finished for 5 s. raftctl's own test write hangs or "
        "fails too, or they wait for a global read lock or a locked table. Also if new logins hang, a "
        "group's change of primary hangs, or its commits wait for a member, as they do with the consistency "
        "level `AFTER`",
        severity=Severity.CRITICAL,
        topics=(Topic.PRIMARY,),
        stops_writes=True,
        advice=Advice(
            "look at ",
            Verbatim("SHOW PROCESSLIST"),
            " on {member} (through its admin_port if logins hang), and end what holds the writes up. Unless that is a "
            "lock or a setting, automatic failover begins within a minute",
        ),
        begun="no write finishes on the primary {member}",
        ended="writes finish again",
        depth=Depth.WRITES,
        follows=(Loss.ITS_MYSQLD,),
        cases={
            Case.AWAITS_MEMBERS: Form(
                "a group's commits wait for a member",
                Advice(
                    "look at ", Verbatim("SHOW PROCESSLIST"), " on {detail}, and end what holds up the applier there"
                ),
                costs=(Loss.GROUP_COMMITS,),
            ),
            Case.BLOCKED: Form(
                "a client's lock on that member is the cause",
                "unless that client ends soon, end its session: {detail}",
                costs=(Loss.GROUP_COMMITS,),
            ),
        },
    )
    PRIMARY_BUSY = Entry(
        "primary-busy",
        meaning="the primary works, but has not answered raftctl for a minute, or new logins hang meanwhile. raftctl "
        "waits for a large commit, but for no more than 10 minutes",
        severity=Severity.CRITICAL,
        topics=(Topic.PRIMARY,),
        hinders_writes=True,
        advice=Steps(
            "if a large commit runs on {member}, let it finish: a GRANT that waits for it blocks all logins",
            Advice("If you cannot wait, ", FORCED_FAILOVER, " ends its sessions and promotes a replica"),
        ),
        begun="the primary {member} is too busy to answer",
        ended="the primary answers again",
        depth=Depth.WRITES,
        follows=(Loss.ITS_MYSQLD,),
    )
    PRIMARY_SLOW = Entry(
        "primary-slow",
        meaning="the primary has been slow for about a minute, and has not handed over although `failover.when_slow` "
        "is `switchover`. No member is clearly better, or the last such switchover has failed or has not helped",
        severity=Severity.CRITICAL,
        topics=(Topic.PRIMARY,),
        advice=Steps("repair that part of {member}", Advice("To move the primary anyway, run ", SWITCHOVER)),
        begun="the primary {member} is slow, and cannot hand over",
        ended="the primary is no longer slow",
    )
    DATA_NOT_REPLICATED = Entry(
        "data-not-replicated",
        meaning="the primary has transactions that no replica has and no binary log can deliver, as after loading a "
        "dump with `gtid_purged`. No failover follows until a replica has them",
        severity=Severity.CRITICAL,
        topics=(Topic.REPLICATION,),
        manual="run `raftctl member rebuild NAME` for one replica after the other",
    )
    SEMI_SYNC_OFF = Entry(
        "semi-sync-off",
        meaning="MySQL acknowledges writes before a replica has them",
        severity=Severity.CRITICAL,
        topics=(Topic.REPLICATION,),
        advice=Advice("wait: its controller turns it on again. If it does not, see ", _LOGS),
        waits_for=WaitsFor.MYSQLD,
    )
    VIP_MISSING = Entry(
        "vip-missing",
        meaning="the primary accepts writes, but applications cannot reach it at the VIP",
        severity=Severity.CRITICAL,
        topics=(Topic.PRIMARY,),
        advice=Steps(
            Advice(_DOCTOR, " names the fix"),
            Advice("If the VIP would work on another member, run ", SWITCHOVER),
        ),
    )
    NOT_PUBLISHED = Entry(
        "not-published",
        meaning="the primary accepts writes, but its DNS name, Consul or the last run of `publish.program` does not "
        "lead to it",
        severity=Severity.CRITICAL,
        topics=(Topic.PRIMARY,),
        is_advisory=True,
        advice=Advice(
            "raftctl keeps trying. If this lasts, remove the cause in the line: ",
            _DOCTOR,
            " tries the key and the token from each host",
        ),
        cases={
            Case.NAME_TAKEN: Form(
                "the record belongs to another cluster",
                Advice(
                    "if this cluster is to have the name, stop the other one from publishing it, and run ",
                    Command("bootstrap --take-over-name"),
                ),
            ),
            Case.NOT_SET_UP: Form("only other members have the settings", Advice("run ", _BOOTSTRAP)),
        },
        begun="applications may not find the primary {member}",
        ended="the primary is published",
    )
    TWO_WRITABLE = Entry(
        "two-writable",
        meaning="two mysqlds accept writes. With semi-sync, at most one of them can acknowledge",
        severity=Severity.CRITICAL,
        topics=(Topic.PRIMARY,),
        advice=Advice(
            "wait some seconds: only one can commit, and the other becomes read-only. If it does not, run ",
            Verbatim("SET GLOBAL super_read_only = ON"),
            " there",
        ),
        waits_for=WaitsFor.MYSQLD,
        begun="several members are writable",
        # Prometheus may reach both sides of a network partition. A MySQL group may have several primaries.
        alert_also="count by (cluster) (raftctl_writable == 1) > 1 unless on (cluster) raftctl_group_members",
    )
    TWO_BRANCHES = Entry(
        "two-branches",
        meaning="`raftctl force-members` was run for two different groups of survivors. Each group may accept writes",
        severity=Severity.CRITICAL,
        topics=(Topic.PRIMARY,),
        manual="choose the group to keep, and run `raftctl force-members NAME... --fence` with its members",
    )
    NOT_INITIALIZED = Entry(
        "not-initialized",
        meaning="the controllers run, but belong to no cluster",
        severity=Severity.CRITICAL,
        topics=(Topic.PRIMARY,),
        manual="run `raftctl bootstrap`",
    )

    # A member does not take part
    MEMBER_UNREACHABLE = Entry(
        "member-unreachable",
        meaning='this machine does not get an answer from the controller. If the line ends with "Another controller '
        'still reports contact with NAME", only the connection from this machine is broken',
        topics=(Topic.CONTROLLERS,),
        advice=Steps(
            Advice(
                "if the controller does not answer at all, check that its host is up and raftctl-controller.service "
                "runs there; see ",
                _LOGS,
            ),
            Advice("If the host or its Raft log is lost for good, run ", REMOVE),
        ),
        manual="If an interrupted `force-members` has stopped the controller, run that command again",
        revive="check that the host is up and raftctl-controller.service runs",
        urgency=Urgency.URGENT,
        begun="{member} is unreachable",
        ended="{member} is back",
        cases={
            Case.EXCLUDED: Form(
                "`force-members` has excluded it",
                "keep the host off until it can reach {detail}, or it may continue the old cluster and accept writes. "
                "Then start it, and it joins by itself",
            )
        },
    )
    PRIMARY_CHECK_FAILS = Entry(
        "primary-check-fails",
        meaning="the primary accepts writes, but its controller does not answer `GET /primary`. Applications behind a "
        "load balancer that asks this cannot write. Direct connections, the VIP and a running HAProxy with raftctl's "
        "script are not affected",
        topics=(Topic.CONTROLLERS,),
        advice="start raftctl-controller.service on {member}",
        follows=(Loss.ITS_CONTROLLER,),
        alert_after=None,  # only a command that logs in to mysqld can tell
    )
    NO_LEADER_CONTACT = Entry(
        "no-leader-contact",
        meaning="the controller answers, but the leader does not hear it",
        topics=(Topic.CONTROLLERS,),
        advice="check the network between {member} and the other members",
        manual="Raft's port (8007) must be open in both directions",
        blocks_return=True,
        on_the_way_back=True,
        depth=Depth.NETWORK,
    )
    MYSQLD_DOWN = Entry(
        "mysqld-down",
        meaning="mysqld is not running",
        topics=(Topic.REPLICATION,),
        advice=Advice("if it does not start again by itself, see ", _LOGS),
        manual="If a replica's data are damaged, move the data directory aside, start mysqld on a new one, and run "
        "`raftctl bootstrap`: the member is then rebuilt",
        revive="start mysqld, unless it starts again by itself",
        urgency=Urgency.URGENT,
        ended="{member} is back",
        follows=(Loss.ITS_MYSQLD,),
    )
    MYSQLD_UNRESPONSIVE = Entry(
        "mysqld-unresponsive",
        meaning="mysqld runs, but neither answers nor advances. raftctl replaces such a primary",
        topics=(Topic.REPLICATION,),
        advice="check the load, the memory and the disk of its host",
        revive="check the load, the memory and the disk",
        urgency=Urgency.URGENT,
        ended="{member} is back",
        follows=(Loss.ITS_MYSQLD,),
    )
    MYSQLD_UNKNOWN = Entry(
        "mysqld-unknown",
        meaning="the controller has not looked at mysqld yet, or cannot log in",
        topics=(Topic.REPLICATION,),
        advice=Advice("wait some seconds. If the problem remains, see ", _LOGS),
        waits_for=WaitsFor.MYSQLD,
        follows=(Loss.ITS_CONTROLLER,),
        on_the_way_back=True,
        cases={
            Case.LOGIN_REFUSED: Form(
                "mysqld refuses the controller",
                Advice(
                    "remove the cause of the error. If raftctl's account is missing, as on a new data directory, run ",
                    _BOOTSTRAP,
                ),
                depth=Depth.LOGIN,
            )
        },
    )
    FENCED = Entry(
        "fenced",
        meaning="mysqld is read-only on purpose, for example because its controller has lost the majority",
        topics=(Topic.REPLICATION,),
        advice="wait: it returns by itself",
        waits_for=WaitsFor.MYSQLD,
        follows=(Loss.ITSELF, Loss.PRIMARY, Loss.QUORUM, Loss.REQUIRED_REPLICAS),
        on_the_way_back=True,
        ends_with_backlog=True,
    )
    JOINING = Entry(
        "joining",
        meaning="the member connects to the primary, or catches up",
        severity=Severity.INFO,
        topics=(Topic.REPLICATION,),
        advice="wait: it is catching up",
        waits_for=WaitsFor.MYSQLD,
        follows=(Loss.PRIMARY, Loss.QUORUM, Loss.REQUIRED_REPLICAS),
        on_the_way_back=True,
        alert_after="5m",
        ends_with_backlog=True,
        depth=Depth.JOINING,
    )
    REBUILDING = Entry(
        "rebuilding",
        meaning="CLONE replaces the member's data, and the rows of tables outside InnoDB follow. The line shows the "
        "progress, and why the last attempt failed",
        severity=Severity.INFO,
        topics=(Topic.REPLICATION,),
        advice="wait until all data is copied",
        cases={Case.RESTARTS: Form("mysqld restarts before or after the copy", "wait: that is a part of the rebuild")},
        waits_for=WaitsFor.MYSQLD,
        depth=Depth.COPY,
        follows=(Loss.ITS_MYSQLD,),
    )
    NO_PROGRESS = Entry(
        "no-progress",
        meaning=f"a member has been joining, starting, recovering, copying or taking over without progress for "
        f"{STUCK_SECONDS:g} s, or that work has started over within the last minute. The line has the last error. "
        "`check` reports it in the topics of the problem that does not end",
        is_advisory=True,  # an operation goes by that problem
        advice=Advice(
            "this does not end by waiting: remove the cause of the error, or look for it with ",
            Command("logs {detail}"),
        ),
        urgency=Urgency.URGENT,
        alert_after="10s",
    )
    REPLICA_NOT_REPLICATING = Entry(
        "replica-not-replicating",
        meaning="replication is not connected, has another source, or has stopped with an error",
        topics=(Topic.REPLICATION,),
        advice=Advice("remove the cause of the error: raftctl keeps trying. See ", _LOGS),
        follows=(
            Loss.GROUP_COMMITS,
            Loss.PRIMARY,
        ),
        on_the_way_back=True,
        depth=Depth.REPLICATION,
        cases={
            Case.ROWS_DIFFER: Form(
                "its rows or tables differ from the primary's",
                Advice("its data differ from the primary's, so run ", REBUILD),
            ),
            Case.APPLIER_FAILS: Form(
                "its applier has another error",
                Steps("remove the cause of the error: raftctl keeps trying", Advice("If you cannot, run ", REBUILD)),
            ),
            Case.STATEMENT_FAILS: Form(
                "it fails on a statement, and runs another series of MySQL than the primary",
                "CLONE cannot copy between two series of MySQL. The error log has the statement. If it "
                "changes no data, skip it: {detail}",
            ),
            Case.CANNOT_BE_COPIED: Form(
                "its applier has another error in such a cluster",
                "CLONE cannot copy between two series of MySQL, so repair the rows on {member} by hand, or finish the "
                "upgrade and rebuild it then",
            ),
            Case.CERTIFICATE: Form(
                "a running MySQL group rejects its certificate",
                "renew mysqld's certificate on {member}, and run `ALTER INSTANCE RELOAD TLS` there. It then joins by "
                "itself",
                depth=Depth.LOGIN,
            ),
            Case.NO_DONOR: Form(
                "the primary is lost too",
                "do not erase {member}, which may have the last writes: see docs/operate/recovery.md",
            ),
        },
    )
    REPLICA_LAGGING = Entry(
        "replica-lagging",
        meaning="the replica lacks a write that the primary acknowledged more than 10 s ago, not counting its "
        "`SOURCE_DELAY`",
        topics=(Topic.LAG,),
        advice="look for long transactions, tables without a primary key, or a slow disk",
        on_the_way_back=True,
        alert_after="5m",
        depth=Depth.LAG,
        still_acknowledges=True,
        follows=(Loss.GROUP_COMMITS,),
        cases={
            Case.NOT_RECEIVED: Form(
                "the writes have not arrived",
                Advice(
                    "unless the lag falls by itself, check the link from the primary to {member}. If that is well, "
                    "see ",
                    _LOGS,
                ),
            ),
            Case.GAP: Form(
                "it has later writes, and has never received these",
                Advice("replication does not fill this gap, so run ", REBUILD),
            ),
            Case.BLOCKED: Form(
                "a client's lock holds up its applier", "unless that client ends soon, end its session: {detail}"
            ),
        },
    )
    NOT_IN_SYNC_SET = Entry(
        "not-in-sync-set",
        meaning="the replica cannot acknowledge writes, and becomes the primary only with a witness's log",
        topics=(Topic.REPLICATION,),
        advice="wait: it returns when it has caught up",
        waits_for=WaitsFor.MYSQLD,
        follows=(Loss.ITSELF,),
        on_the_way_back=True,
        ended="{member} is back in the sync set",
        alert_after="5m",
        ends_with_backlog=True,
    )
    NOT_ACKNOWLEDGING = Entry(
        "not-acknowledging",
        meaning="the replica should acknowledge, but does not",
        topics=(Topic.REPLICATION,),
        advice=Advice("wait: its controller corrects this. If it does not, see ", _LOGS),
        waits_for=WaitsFor.MYSQLD,
        on_the_way_back=True,
    )
    ERRANT_TRANSACTIONS = Entry(
        "errant-transactions",
        meaning="somebody wrote to this replica directly, and raftctl cannot prove that the transactions changed "
        "nothing",
        topics=(Topic.REPLICATION,),
        advice=Advice("save any data that you need, then run ", REBUILD),
        manual="`mysqlbinlog` on that host shows the transactions",
        blocks_return=True,
        urgency=Urgency.URGENT,
        depth=Depth.ERRANT,
        still_acknowledges=True,
    )
    OUTSIDER_ACKNOWLEDGES = Entry(
        "outsider-acknowledges",
        meaning="a server that is not a member replicates from this one with semi-sync",
        advice="on that server, turn rpl_semi_sync_replica_enabled off, also in its option file, and restart its I/O "
        "thread",
        urgency=Urgency.URGENT,
        begun="{member}: an outsider uses semi-sync",
    )
    UNFIT = Entry(
        "unfit",
        meaning="the member has a filter or had one, has another member's `server_uuid` or `server_id`, or could not "
        "take over. It neither acknowledges nor is promoted",
        topics=(Topic.REPLICATION,),
        manual="do what the line says",
        urgency=Urgency.URGENT,
        depth=Depth.FITNESS,
    )
    ACKNOWLEDGEMENTS_FORGOTTEN = Entry(
        "acknowledgements-forgotten",
        meaning="this replica holds less than it did, for example after `RESET REPLICA`, or its host lost power with "
        "`acknowledge_from: memory`. Its last acknowledged writes may be gone, so a failover does not rely on it",
        manual="nothing: it catches up. If the primary is down, start it, or see `raftctl failover --help`",
        on_the_way_back=True,
    )
    FLUSHER_DOWN = Entry(
        "flusher-down",
        meaning="this member's flusher does not work. As a replica it connects directly, and syncs each event "
        "before it acknowledges. No write is at risk, but commits that wait for this member are much slower",
        topics=(Topic.REPLICATION,),
        manual="look for the cause in `raftctl logs`. The member returns to its flusher by itself",
        is_advisory=True,
    )
    ROWS_MISSING = Entry(
        "rows-missing",
        meaning="a copy has left out the rows of tables that do not use InnoDB, you have removed a filter that "
        "all members had, or `SET GLOBAL gtid_purged` has skipped transactions. The member gets no reads. A failover "
        "promotes it only if you accept the loss; after a removed filter, also as a last resort",
        topics=(Topic.REPLICATION,),
        manual="run `raftctl member rebuild NAME`; on the primary, first switch over to the member that has the rows",
        urgency=Urgency.URGENT,
    )
    DATA_DIFFERS = Entry(
        "data-differs",
        meaning="a comparison has found other rows on this replica than on the primary, although the GTIDs agree. A "
        "failover promotes it last. Unless all replicas have old differences, it gets no reads and makes no backups",
        topics=(Topic.REPLICATION,),
        is_advisory=True,
        advice=Steps(
            Advice("run ", Command("checksum"), " to see the rows"),
            Advice("If the primary is right, run ", REBUILD),
            "If {member} is right, first switch over to it",
        ),
        manual="Name tables that may differ in `checksum.ignore`",
        cases={
            Case.REBUILDS: Form(
                "it is certain that the replica is wrong",
                Steps(
                    "raftctl rebuilds it as soon as the cluster can do without it, and keeps a copy of its data",
                    Advice("If that does not begin, run ", REBUILD, " at a quiet time"),
                ),
            ),
            Case.LEFT_TO_YOU: Form(
                "that is certain, but a pause, a drain, a cancelled rebuild or its own filter holds raftctl back",
                Steps(
                    Advice("run ", Command("checksum"), " to see the rows"),
                    Advice("Save any that you need, then run ", REBUILD),
                ),
            ),
            Case.DEFINED: Form(
                "only a definition differs",
                Advice(
                    "make the same change on all members, or name the table in checksum.ignore. Then run ",
                    Command("checksum"),
                ),
            ),
        },
        urgency=Urgency.URGENT,
        begun="{member} differs from the primary",
        ended="{member} no longer differs from the primary",
    )
    DATA_DAMAGED = Entry(
        "data-damaged",
        meaning="InnoDB reports damaged data",
        topics=(Topic.PRIMARY, Topic.REPLICATION),
        advice="wait: raftctl rebuilds it once another member is the primary. Check the disk and memory of its host",
        waits_for=WaitsFor.MYSQLD,
        told_by=Event.DATA_DAMAGED,
        depth=Depth.DATA,
    )
    NOT_A_MEMBER = Entry(
        "not-a-member",
        meaning="in the inventory, but not in the cluster",
        topics=(Topic.CONTROLLERS,),
        advice=Advice("run ", Command("member add {member}"), " when its host is up, or remove it from the inventory"),
        attention=Attention.LATER,
    )
    NOT_A_VOTER = Entry(
        "not-a-voter",
        meaning="a new member that has not caught up with the controllers' log yet, or a host that `force-members` "
        "excluded",
        severity=Severity.INFO,
        advice="wait: it will vote as soon as it has caught up",
        manual="If it does not run, start it, or run `raftctl member remove NAME`",
        waits_for=WaitsFor.RAFT_LOG,
        follows=(Loss.ITS_CONTROLLER,),
        alert_after="5m",
    )
    LEAVING = Entry(
        "leaving",
        meaning="the member is being removed",
        severity=Severity.INFO,
        advice=Advice("wait, or run ", REJOIN, " to keep it"),
        waits_for=WaitsFor.LEADER,
        alert_after="5m",
    )

    # Something needs attention soon
    ACTION_FAILING = Entry(
        "action-failing",
        meaning="the primary accepts writes, but its controller repeats an action in vain",
        topics=(Topic.PRIMARY,),
        advice=Advice("remove the cause of the error; see ", _LOGS),
        follows=(
            Loss.GROUP_COMMITS,
            Loss.ITS_MYSQLD,
        ),
    )
    SINGLE_POINT_OF_FAILURE = Entry(
        "single-point-of-failure",
        meaning="the loss of this member would stop writes, although your configuration should survive it",
        topics=(Topic.REPLICATION,),
        advice=Advice("repair the members that this line names. ", Command("explain {member}"), " shows the steps"),
        follows=(Loss.REDUNDANCY,),
        alert_after="5m",
        attention=Attention.NEXT_FAULT,
    )
    FAILOVER_TOO_SLOW = Entry(
        "failover-too-slow",
        meaning="a failover would stop writes for longer than `failover.max_outage`. Also if the time is unknown, and "
        "the backlog that it would wait for is older than that",
        topics=(Topic.REPLICATION, Topic.LAG),
        is_advisory=True,
        advice="if a replica is behind, throttle bulk writes, and look for long transactions, tables without a primary "
        "key, or a slow disk. If none is, failover.max_outage is shorter than the detection: raise it",
        begun="a failover would take too long",
        ended="a failover would no longer take too long",
        alert_after="1m",
        attention=Attention.NEXT_FAULT,
    )
    CANNOT_SERVE = Entry(
        "cannot-serve",
        meaning="as the primary, this member would turn applications away: it allows fewer connections than are open "
        "now or smaller packets, or lacks an account that is in use. A failover may still promote it",
        topics=(Topic.REPLICATION,),
        is_advisory=True,
        manual="do what the line says; `raftctl config diff` shows all differences",
        begun="{member} could not serve today's applications",
        alert_after="5m",
    )
    OBJECT_MISSING = Entry(
        "object-missing",
        meaning="this member lacks a component, plugin, loadable function, server definition, resource group or the "
        "time zones that a data member has, so statements that use it fail here. It still gets reads, and a failover "
        "may still promote it",
        topics=(Topic.REPLICATION,),
        is_advisory=True,
        advice="install it on {member}, or remove it from the members that have it",
        cases={Case.OBJECT_KNOWN: Form("applications need it", "install it: {detail}")},
        begun="{member} lacks something that is installed on another member",
        ended="{member} has all that is installed on the other members",
        alert_after="5m",
    )
    SETTING_DIFFERS = Entry(
        "setting-differs",
        meaning="a `mysqld.NAME` setting is not in force on this member: somebody has changed the variable there, or "
        "its mysqld refuses the value or does not start with it",
        is_advisory=True,
        advice=Advice("see ", Command("config show"), ", and set the variable again, to the same value or another"),
        cases={
            Case.SETTING_KNOWN: Form(
                "the stored value is to stay",
                Advice("run ", Command("config set {detail}"), ". If mysqld refuses that value, choose another"),
            )
        },
        alert_after="5m",
        attention=Attention.LATER,
    )
    PATH_FAILS = Entry(
        "path-fails",
        meaning="in a rehearsal, another member could not replicate from this one, raftctl's login or test write has "
        "failed there, or a schema is `READ ONLY` there and not on the primary. A failover promotes it last",
        topics=(Topic.REPLICATION,),
        manual="open the port, or remove the cause that the line names. raftctl repairs its own accounts",
        follows=(
            Loss.GROUP_COMMITS,
            Loss.ITS_MYSQLD,
        ),
    )
    CLOCK_WRONG = Entry(
        "clock-wrong",
        meaning=f"this host's clock is {CLOCKS_APART_SECONDS:g} s or more from the median of the members' clocks. "
        "raftctl goes by that median, but MySQL's `NOW()`, its scheduled events and the host's logs do not",
        topics=(Topic.CONTROLLERS,),
        is_advisory=True,
        advice=f"on {{member}}, {CLOCK_FIX}",
        alert_after="5m",
        cases={
            Case.CUT_OFF: Form(
                "no certificate is valid by that clock",
                f"on {{member}}, {CLOCK_FIX}. The member then returns by itself, but restart a mysqld that has "
                "started with a year after 2037: it has not loaded its plugins",
                depth=Depth.CLOCK,
            )
        },
    )
    DATA_KEPT = Entry(
        "data-kept",
        meaning="raftctl has kept committed transactions that the cluster lacks: from before a rebuild, or the "
        "backlog of an outside source",
        topics=(Topic.REPLICATION,),
        manual="copy what you need to the primary, then run the command in the line",
        attention=Attention.LATER,
    )
    RESTORED_SERVER = Entry(
        "restored-server",
        meaning="the server of a `restore --into` runs on a member's host. It stays if that member becomes the primary",
        is_advisory=True,
        manual="when you have copied what you need, run the command in the line, and delete the directory",
        attention=Attention.LATER,
        alert_after="1h",
    )
    CANNOT_PUBLISH = Entry(
        "cannot-publish",
        meaning="the name server or Consul does not answer the primary, or refuses it. The record was right when it "
        "was last read, but would not follow a change of primary",
        topics=(Topic.PRIMARY,),
        is_advisory=True,
        advice=Advice(
            "repair this before the primary changes: ", _DOCTOR, " tries the key and the token from each host"
        ),
        cases={Case.NOT_SET_UP: Form("this replica lacks the settings", Advice("run ", _BOOTSTRAP))},
        attention=Attention.NEXT_FAULT,
    )
    VIP_NOT_READY = Entry(
        "vip-not-ready",
        meaning="the VIP would not work on this member. It can still become the primary",
        topics=(Topic.PRIMARY,),
        advice=Advice("repair this before {member} becomes the primary: ", _DOCTOR, " names the fix"),
    )
    DURABILITY_LOWERED = Entry(
        "durability-lowered",
        meaning="writes wait for fewer replicas than configured, because some are missing and `durability_policy` is "
        "`available`",
        advice="start the missing replicas: raftctl then restores the configured durability",
        follows=(Loss.SPARE_REPLICAS,),
        urgency=Urgency.URGENT,
    )
    WITNESS_LOG = Entry(
        "witness-log",
        meaning="the witness keeps the binary log, and acknowledges in place of a replica",
        advice="start the missing replicas, or let them catch up: the witness then deletes its log",
        follows=(Loss.REQUIRED_REPLICAS,),
        urgency=Urgency.URGENT,
        begun="{member} stands in for a replica",
        ended="{member} no longer stands in for a replica",
    )
    WITNESS_LOG_FILLING = Entry(
        "witness-log-filling",
        meaning=f"the witness's log has less than {LOG_HOURS_MIN} hours left, or has used {LOG_SHARE_MAX:.0%} of its "
        "space. When it is full, writes wait, and the critical `acks-short` follows",
        topics=(Topic.REPLICATION,),
        advice=_MAKE_ROOM,
        cases={Case.FULL: Form("it is full", _MAKE_ROOM, depth=Depth.DISK, costs=(Loss.STAND_IN,))},
        begun="the log on {member} is filling up",
        ended="the log on {member} is no longer filling up",
    )
    WITNESS_LOG_FAILING = Entry(
        "witness-log-failing",
        meaning="the witness's log is damaged, or cannot be written, sent or fetched",
        topics=(Topic.REPLICATION,),
        advice=Advice("remove the cause: raftctl keeps trying. See ", _LOGS),
        cases={Case.REFILLS: Form("the primary fills a damaged log again", "check the disk of {member}")},
        urgency=Urgency.URGENT,
        begun="the witness's log fails on {member}",
        ended="the witness's log no longer fails on {member}",
    )
    WITNESS_NOT_READY = Entry(
        "witness-not-ready",
        meaning="the witness's disk fails or is nearly full, so it could not stand in for a replica",
        topics=(Topic.REPLICATION,),
        is_advisory=True,
        advice="repair the disk of {member}, or free some space there",
        begun="{member} could not stand in for a replica",
        ended="{member} can stand in for a replica again",
        depth=Depth.READINESS,
        attention=Attention.NEXT_FAULT,
    )
    WRITES_IN_ONE_ZONE = Entry(
        "writes-in-one-zone",
        meaning="`durability` is `zone`, but commits do not wait for another zone: none has a replica that has caught "
        "up. If the primary's zone is lost now, no failover follows, and the newest writes are lost with it",
        advice="bring back a data member in another zone. When it has caught up, commits wait for it again",
        follows=(Loss.OTHER_ZONES,),
        urgency=Urgency.URGENT,
        begun="writes go on in one zone",
        ended="writes are no longer confined to one zone",
    )
    ZONE_CANNOT_BE_LOST = Entry(
        "zone-cannot-be-lost",
        meaning="`durability` is `zone`, but the loss of a zone would stop writes, or lose some",
        topics=(Topic.REPLICATION,),
        advice=Advice(
            "repair the members that this line names. If all are well, ",
            _DOCTOR,
            " says what the layout lacks",
        ),
        follows=(Loss.REDUNDANCY, Loss.VOTER),
        begun="a zone cannot be lost",
        alert_after="5m",
        alert_unless="writes-in-one-zone",
        attention=Attention.NEXT_FAULT,
    )
    WRITES_UNPROTECTED = Entry(
        "writes-unprotected",
        meaning="only the primary has a `binlog_do_db` or `binlog_ignore_db` filter, so some writes reach no replica",
        topics=(Topic.REPLICATION,),
        advice="remove the option and restart mysqld on {member}. Then rebuild the replicas",
        urgency=Urgency.URGENT,
    )
    HELD_BACK = Entry(
        "held-back",
        meaning="the leader postpones a failover or another change",
        advice="if this lasts, remove the cause: the leader then continues by itself",
        manual="If the cause is `failover.cooldown`, wait or run `raftctl failover`",
        follows=(Loss.PRIMARY, Loss.REQUIRED_REPLICAS),
        begun="a change is held back",
    )
    QUORUM_UNKNOWN = Entry(
        "quorum-unknown",
        meaning="raftctl asked no controller: you used `--via direct`, or this machine has no certificates of the "
        "cluster",
        manual="omit `--via direct`, run `raftctl bootstrap`, or copy the certificates",
        alert_after=None,  # it is about the machine that runs a command
    )
    PAUSED = Entry(
        "paused",
        meaning="`raftctl pause` has suspended automatic failover",
        advice=Advice("run ", Command("resume"), " when the work is done"),
        urgency=Urgency.URGENT,
        begun="automatic failover is paused",
        ended="automatic failover is resumed",
        alert_after="1h",  # somebody wanted it, and may have forgotten it
    )
    CHANGE_UNDER_WAY = Entry(
        "change-under-way",
        meaning="a change of primary has begun, and is not finished",
        topics=(Topic.PRIMARY,),
        advice=Advice("wait some seconds; ", Command("history --steps"), " shows how far it is"),
        waits_for=WaitsFor.LEADER,
        follows=(Loss.ITSELF, Loss.QUORUM, Loss.REQUIRED_REPLICAS),
        told_by=Event.COMPLETE_PROMOTION,
    )
    DISK_FULL = Entry(
        "disk-full",
        meaning="mysqld waits for space, and a primary is replaced after 5 s. Or the controller cannot write in its "
        "own directory: it ends when its Raft log must grow, and cannot prepare a former primary's return",
        topics=(Topic.REPLICATION,),
        hinders_writes=True,
        advice="free some space there: the member then continues by itself",
        manual="Its message waits a few seconds longer than others, until it is known whether commits wait too",
        blocks_return=True,
        urgency=Urgency.URGENT,
        depth=Depth.DISK,
    )
    DISK_STALLED = Entry(
        "disk-stalled",
        meaning="the disk does not complete writes. A primary is replaced after 5 s",
        topics=(Topic.REPLICATION,),
        hinders_writes=True,
        advice="check the disk, the RAID controller or the storage network of its host",
        blocks_return=True,
        urgency=Urgency.URGENT,
        depth=Depth.DISK,
    )
    MEMBER_SLOW = Entry(
        "member-slow",
        meaning="its disk, or its link to another member, is many times slower than usual, and load does not explain "
        "that. It is promoted last. A primary hands over if `failover.when_slow` is `switchover`",
        topics=(Topic.REPLICATION,),
        is_advisory=True,
        advice=Steps(
            "check that disk or link, and what else uses it",
            Advice("To take the work off {member}, run ", SWITCHOVER, " if it is the primary, else ", DRAIN),
        ),
        urgency=Urgency.URGENT,
        begun="{member} is slow",
        ended="{member} is no longer slow",
        alert_after="10s",
        depth=Depth.SPEED,
        still_acknowledges=True,
    )
    MEMBER_BUSY = Entry(
        "member-busy",
        meaning="mysqld has not answered raftctl for 5 s, but it works. raftctl waits while the work advances, and "
        "shows what it saw last",
        topics=(Topic.REPLICATION,),
        advice="look for a large commit, a GRANT that waits for one, or too many running queries on {member}",
        begun="{member} is too busy to answer",
        ended="{member} answers again",
        follows=(
            Loss.GROUP_COMMITS,
            Loss.ITS_MYSQLD,
        ),
    )
    CONNECTIONS_USED_UP = Entry(
        "connections-used-up",
        meaning="mysqld refuses clients (`max_connections`). If the replicas cannot connect either, writes wait, and "
        "a failover follows",
        topics=(Topic.PRIMARY,),
        hinders_writes=True,
        advice="end idle sessions, or raise max_connections",
    )
    DUPLICATE_MEMBER = Entry(
        "duplicate-member",
        meaning="another machine has this member's certificate, for example a copy of its virtual machine. It does not "
        "vote, replicate or take the VIP",
        topics=(Topic.CONTROLLERS,),
        is_advisory=True,
        advice="shut that machine down, or uninstall raftctl there. Leave the real {member} as it is",
        manual="If it is the real member, which calls from a second address, open its Raft port to the others. If it "
        "is to replace the member, run `raftctl member remove NAME`, then `raftctl member add NAME`",
        urgency=Urgency.URGENT,
        begun="another machine claims to be {member}",
    )
    ROUTER_METADATA = Entry(
        "router-metadata",
        meaning="the group has InnoDB Cluster's metadata, and raftctl cannot make them match it. MySQL Router finds "
        "no primary while a member that they lack is the primary",
        is_advisory=True,
        advice="remove the cause of the error; raftctl keeps trying",
        manual="If you use no Router, `DROP DATABASE mysql_innodb_cluster_metadata` on the primary ends the warning",
        cases={
            Case.LACKS_PRIVILEGE: Form(
                "raftctl's account may not use the schema",
                Advice("run ", _BOOTSTRAP, ", which grants the privileges"),
            ),
            Case.UNSUPPORTED: Form(
                "they are a ReplicaSet's or a ClusterSet's, or not of version 2.x",
                "connect applications in another way than by Router, and drop mysql_innodb_cluster_metadata. Metadata "
                "of version 1 only need dba.upgradeMetadata() in MySQL Shell",
            ),
            Case.GROUP_RENAMED: Form(
                "they have another name for the group",
                Advice(
                    "choose a quiet time, because each Router stops routing until it is set up again. On the primary, "
                    "run this SQL as root: ",
                    Verbatim(
                        "`UPDATE mysql_innodb_cluster_metadata.clusters SET attributes = JSON_SET(attributes, "
                        "'$.group_replication_group_name', '{detail}')`"
                    ),
                    ". Then, on each Router's host, run `mysqlrouter --bootstrap USER@PRIMARY --force` with your "
                    "earlier options, and restart Router",
                ),
            ),
        },
        begun="MySQL Router's metadata do not match the group",
        ended="MySQL Router's metadata match the group again",
        alert_after="5m",
        attention=Attention.NEXT_FAULT,
    )
    NAME_SERVICE = Entry(
        "name-service",
        meaning="a member's host name does not resolve, or not to the address at which the member was found",
        topics=(Topic.CONTROLLERS,),
        is_advisory=True,
        advice="repair DNS or /etc/hosts. Until then, the members use the last known addresses",
        begun="the name service fails",
        ended="the name service works again",
    )
    HOOK_FAILED = Entry(
        "hook-failed",
        meaning="`after_promote` or `after_demote` has failed at this member's last change of role, within the last "
        "hour. What it should have changed, such as a DNS name, may still lead to the wrong server",
        is_advisory=True,
        advice="do the hook's work by hand, and repair the program on {member}: raftctl does not repeat a hook that "
        "has run. This warning ends an hour after the failure, or with the member's next change of role",
        told_by=Event.HOOK,
    )
    CONTROLLER_TOO_OLD = Entry(
        "controller-too-old",
        meaning="a controller is more than one release behind this command line. The status may be incomplete, and "
        "other commands may fail",
        topics=(Topic.CONTROLLERS,),
        is_advisory=True,  # the upgrade must not wait for its end
        advice=Advice("upgrade the cluster: run ", _BOOTSTRAP),
        alert_after=None,  # such a controller has no connection to one that could report it
    )
    CERTIFICATE_EXPIRES = Entry(
        "certificate-expires",
        meaning="a certificate has less than 90 days left, or has expired",
        topics=(Topic.CONTROLLERS,),
        manual="run the command in the line",
        urgency=Urgency.URGENT,
        attention=Attention.LATER,
    )
    MYSQLD_CERTIFICATE = Entry(
        "mysqld-certificate",
        meaning="replicas cannot verify mysqld's certificate, or it expires within 30 days",
        topics=(Topic.REPLICATION,),
        manual="renew it, and run `ALTER INSTANCE RELOAD TLS`. If MySQL made it itself, delete `ca.pem`, "
        "`server-cert.pem` and `server-key.pem` in the data directory, and restart mysqld. The replicas accept the "
        "new certificate by themselves",
        urgency=Urgency.URGENT,
        attention=Attention.LATER,
    )

    # Outside sources
    SOURCE_FAILING = Entry(
        "source-failing",
        meaning="the primary gets nothing from an outside source, or cannot apply it. If a member is named, the "
        "channel still runs, but that member could not start it. Failovers work as usual",
        topics=(Topic.SOURCE, Topic.REPLICATION),
        advice="remove the cause before the source purges its binary logs; raftctl goes on trying, except "
        "if the source's history has changed: then copy it again. "
        "For a new password or address, add the source again",
        begun="a source cannot be followed",
        ended="the source can be followed again",
    )
    SOURCE_UNVERIFIED = Entry(
        "source-unverified",
        meaning="no CA is pinned for an outside source, so a false server at its address would get the password. The "
        "primary pins one by itself, unless the source's certificate has expired or lacks its CA",
        topics=(Topic.SOURCE,),
        manual="if this lasts for more than a minute, renew the source's certificate, or name its CA in `ssl-ca` and "
        "add the source again",
        attention=Attention.LATER,
    )
    SOURCE_LAGGING = Entry(
        "source-lagging",
        meaning="the primary is more than 10 s behind an outside source",
        topics=(Topic.SOURCE, Topic.LAG),
        advice="wait, if it is catching up after a copy. Otherwise look for large transactions and tables without a "
        "primary key, and compare the two clocks",
        begun="the cluster is behind a source",
        ended="the cluster has caught up with the source",
    )

    # Backups
    ARCHIVE_STALLED = Entry(
        "archive-stalled",
        meaning="the archive of the binary logs is behind by more than twice `backup.archive_interval` plus 30 s. "
        "During the repository's maintenance it may wait 30 minutes longer",
        topics=(Topic.BACKUP,),
        advice=Advice("run ", _DOCTOR, ": it tests the repository from each member. The archive catches up by itself"),
        begun="the archive of the binary logs is stalled",
    )
    ARCHIVE_GAP = Entry(
        "archive-gap",
        meaning="transactions were purged before they were archived, or a segment has left the repository. No restore "
        "reaches a later point until there is a new base backup",
        topics=(Topic.BACKUP,),
        advice=Advice("a new base backup follows by itself. ", Command("backup list"), " shows what can be restored"),
        told_by=Event.ARCHIVE_GAP,
    )
    BACKUP_OVERDUE = Entry(
        "backup-overdue",
        meaning="a base backup is due, and has failed twice, or is an hour late and no member can make it, or is a day "
        "late",
        topics=(Topic.BACKUP,),
        advice=Advice("run ", Command("backup create"), ": it makes one now, or says why it cannot"),
        begun="a base backup is overdue",
    )
    RESTORE_BLOCKED = Entry(
        "restore-blocked",
        meaning="the members run two series of MySQL. CLONE does not copy between them, so a restore of the whole "
        "cluster is refused. `restore --into` works",
        topics=(Topic.BACKUP,),
        advice="finish the upgrade of MySQL",
        urgency=Urgency.FORGOTTEN,
        alert_after="6h",
    )
    BACKUP_OUTDATED = Entry(
        "backup-outdated",
        meaning="the newest base backup no longer fits the cluster: MySQL was upgraded to another series, no working "
        "data member has the keys of its encrypted data, it lacks rows outside InnoDB, a rebuild may have spread "
        "rows which are in no binary log, or a replay cannot repeat a later statement",
        topics=(Topic.BACKUP,),
        advice="a new base backup follows by itself, after a pause if the cause repeats. If that lacks rows too, "
        "repair these tables, end the long statements on them, or give raftctl's account LOCK TABLES",
        urgency=Urgency.FORGOTTEN,
        alert_after="6h",
    )
    VERIFICATION_FAILED = Entry(
        "verification-failed",
        meaning="the last trial restore has failed or gave other rows, or a base backup lacks the primary's rows. "
        "It ends when a later trial passes, or a later base backup has those rows",
        topics=(Topic.BACKUP,),
        advice=Advice(
            "raftctl repairs the repository, makes a new base backup, and tries again. If that has failed too, ",
            Command("backup create"),
            " tries once more, before the next scheduled backup does. If rows differ, run ",
            Command("checksum"),
            ", and look for sessions with `sql_log_bin = 0`",
        ),
        told_by=Event.VERIFICATION_FAILED,
    )
    VERIFICATION_SKIPPED = Entry(
        "verification-skipped",
        meaning="a scheduled trial restore could not run or finish, for example without room or memory, or the "
        "base backup lacks the rows of a table; it is then tried again with each base backup. Or the member that "
        "makes the backups was not found equal to the primary",
        topics=(Topic.BACKUP,),
        advice=Advice(
            "remove the cause, and run ",
            Command("backup create"),
            ", which then verifies too. If only a comparison is missing, run ",
            Command("checksum"),
        ),
        begun="the backups could not be verified",
    )
    REPOSITORY_DAMAGED = Entry(
        "repository-damaged",
        meaning="not even a new base backup can be read back, and the hosts cannot repair the repository. Probably "
        "nothing can be restored",
        severity=Severity.CRITICAL,
        topics=(Topic.BACKUP,),
        advice=Advice(
            "run ",
            Command("backup expire --repair"),
            " with restic 0.17 or later, or choose another backup.repository. If the hosts may only append, give that "
            "command an --env-file that may delete. Then run ",
            Command("backup create"),
        ),
        begun="the backup repository is damaged",
    )
    BACKUP_MAINTENANCE_FAILING = Entry(
        "backup-maintenance-failing",
        meaning="restic could not remove expired backups, nobody has removed them for 3 days, or restic's check has "
        "found damage in the repository",
        topics=(Topic.BACKUP,),
        advice=Advice(
            "remove the cause of the error; if the hosts may only append, remove expired backups daily with "
            "credentials that may delete: see ",
            Command("backup expire --help"),
            ". ",
            Command("backup verify"),
            " tests whether a restore still works",
        ),
        begun="the maintenance of the backup repository fails",
    )
    FOREIGN_REPOSITORY = Entry(
        "foreign-repository",
        meaning="the repository has the backups of an earlier cluster of this name, so this cluster has made none for "
        "10 minutes",
        topics=(Topic.BACKUP,),
        advice=Advice(
            "to replace this cluster's data with those backups, see ",
            Command("restore --help"),
            ". To keep its data, choose another backup.repository",
        ),
        begun="no backups: the repository is that of an earlier cluster",
    )


_ENTRIES: Final = {code.entry.code: code.entry for code in IssueCode}


def entry_of(code: str) -> Entry:
    """Look up a stored code. One from a later release counts as a warning."""
    return _ENTRIES.get(code) or Entry(code, meaning="")
