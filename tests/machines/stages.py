"""What the machine goes through. Each stage begins with a healthy cluster, whichever member is its primary."""

from __future__ import annotations

from raftctl.cluster.state import Phase
from tests.machines.life import Life, vip_of
from tests.support.hosts.machine_hosts import CONTAINERS, MACHINE
from tests.support.hosts.virtual_machine import SECONDS
from tests.support.waiting import wait_until

CONTAINER = CONTAINERS[0]


def protections_are_in_force(life: Life) -> None:
    sh = life.hosts.machine.sh
    assert sh("uname -r").startswith("6.1.")
    for unit in ("raftctl-controller", "raftctl-watchdog", "raftctl-flusher"):
        inside = f"nsenter --mount --target {life.hosts.main_pid(MACHINE, unit)}"
        assert sh(f"{inside} findmnt -no OPTIONS --target /etc").startswith("ro,")
        assert sh(f"{inside} ls -A /root") == ""


def replica_behind_its_flusher(life: Life) -> None:
    """If the policy kept mysqld from its flusher, it would connect directly, and no other check would fail."""
    life.make_primary(CONTAINER)
    _wait_for_flusher(life)
    before = life.hosts.main_pid(MACHINE, "raftctl-flusher")
    life.hosts.machine.sh(f"kill -KILL {before}")
    _wait_for_flusher(life, other_than=before)
    received = life.hosts.sql(MACHINE, "SELECT @@gtid_executed")
    wait_until(
        lambda: life.hosts.sql(MACHINE, "SELECT @@gtid_executed") != received,
        what="a write arrives",
        timeout=SECONDS,
        pause_max=3.0,
    )
    assert life.hosts.goes_through_flusher(MACHINE)


def _wait_for_flusher(life: Life, *, other_than: str = "0") -> None:
    hosts = life.hosts
    wait_until(
        lambda: hosts.main_pid(MACHINE, "raftctl-flusher") != other_than and hosts.goes_through_flusher(MACHINE),
        what="the machine receives through its flusher",
        timeout=SECONDS,
        pause_max=3.0,
    )


def backup(life: Life) -> None:
    life.make_primary(CONTAINER)
    life.wait(lambda now: now.backup and now.backup.last_backup, "the first base backup")
    before = life.run("backup list")["backups"]
    life.run(f"backup create --verify --on {MACHINE}")
    assert life.run("backup list")["backups"][-1] not in before


def restore_beside_the_member(life: Life) -> None:
    acknowledged, directory = set(life.writer.acknowledged), "/var/lib/mysql-keyring/beside"
    life.run(f"restore --latest --into {directory} --on {MACHINE}")
    client = f"mysql --socket={directory}/mysqld.sock --batch --skip-column-names"
    rows = life.hosts.sh(MACHINE, client, data=b"SELECT n FROM app.raftctl_written; SHUTDOWN")
    assert acknowledged <= set(map(int, rows.split()))


def _rebuild(life: Life, *, donor: str, recipient: str) -> None:
    life.make_primary(donor)
    known = len(life.cluster.history())
    life.run(f"member rebuild {recipient} --yes")
    assert life.healthy().primary == donor
    (copy,) = wait_until(
        lambda: [entry for entry in life.cluster.history()[known:] if entry.kind == "rebuilt"],
        what="the history has the copy",
        timeout=SECONDS,
        pause_max=3.0,
    )
    assert (copy.member, donor in copy.why) == (recipient, True)


def rebuild_as_recipient(life: Life) -> None:
    _rebuild(life, donor=CONTAINER, recipient=MACHINE)


def rebuild_as_donor(life: Life) -> None:
    _rebuild(life, donor=MACHINE, recipient=CONTAINER)


def setting_that_needs_a_restart(life: Life) -> None:
    life.run("config set mysqld.innodb_read_io_threads=3 --yes")
    assert MACHINE in life.run("restart --pending --yes")["restarted"]
    assert life.hosts.sql(MACHINE, "SELECT @@innodb_read_io_threads") == "3"


def hook_and_vip(life: Life) -> None:
    sh = life.hosts.machine.sh
    for primary, event in ((MACHINE, "after_promote"), (CONTAINER, "after_demote")):
        life.make_primary(primary)
        wait_until(
            lambda event=event: sh("tail -qn 1 /etc/events /root/events || true").split() == [event, event],
            what=f"the hook has run for {event}",
            timeout=SECONDS,
            pause_max=3.0,
        )
        assert (vip_of(life.hosts) in sh("ip -brief address")) == (primary == MACHINE)


def reboot_as_primary(life: Life) -> None:
    life.make_primary(MACHINE)
    known = len(life.cluster.history())
    life.hosts.machine.reboot()
    assert life.healthy().primary != MACHINE
    _wait_for_flusher(life)
    kinds = {entry.kind for entry in life.cluster.history()[known:]}
    assert kinds & {"begin-switchover", "begin-failover", "watchdog-down"} == {"begin-switchover"}, life.cluster.story()


def power_cut_as_primary(life: Life) -> None:
    life.make_primary(MACHINE)
    life.hosts.machine.cut_power()
    new = life.wait(lambda now: now.primary in CONTAINERS and now.phase == Phase.STEADY, "a failover").primary
    life.wait_for_writes()
    life.hosts.machine.power_on()
    life.hosts.machine.wait_for_login()
    assert life.healthy().primary == new
    _wait_for_flusher(life)


def force_members(life: Life) -> None:
    life.make_primary(MACHINE)
    incarnation = life.healthy().incarnation
    for member in CONTAINERS:
        life.hosts.cut_power(member)
    life.wait(lambda now: not now.quorum.ok, "the quorum is lost")
    life.run(f"force-members {MACHINE} --confirm orders")
    life.wait_for_writes()
    for member in CONTAINERS:
        life.hosts.power_on(member)
    now = life.wait(lambda now: now.health == "ok" and now.quorum.voters == 3, "healthy, with three votes")
    assert (now.primary, now.incarnation) == (MACHINE, incarnation + 1)


def uninstall(life: Life) -> None:
    """The machine stays the primary of plain replication, and keeps the VIP."""
    life.make_primary(MACHINE)
    life.hosts.play("uninstall.yml", uninstall_confirm="orders")
    life.hosts.sh(MACHINE, "dpkg --purge raftctl")
    places = "/opt /usr/bin /usr/lib /etc/systemd/system /etc/systemd/system/*/"
    assert life.hosts.sh(MACHINE, f"find {places} -maxdepth 1 -name '*raftctl*'") == ""


STAGES = (
    protections_are_in_force,
    replica_behind_its_flusher,
    backup,
    restore_beside_the_member,
    rebuild_as_recipient,
    hook_and_vip,
    rebuild_as_donor,
    setting_that_needs_a_restart,
    reboot_as_primary,
    power_cut_as_primary,
    force_members,
    uninstall,
)
