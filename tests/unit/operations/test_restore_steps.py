"""The steps of a cluster's restore when something goes wrong: what is refused, what is undone, and what is told.

The hosts and their jobs are played here. tests/e2e/backups has the real ones, which fail in fewer ways."""

from __future__ import annotations

from types import SimpleNamespace
from unittest import mock

import pytest
from msgspec.structs import replace

from raftctl import __version__
from raftctl.backup.jobs import PlanRestore
from raftctl.backup.restoring import cluster_jobs as jobs
from raftctl.backup.restoring.event_statuses import Events
from raftctl.backup.restoring.restore import Built
from raftctl.backup.restoring.restore_point import Plan, Target
from raftctl.bootstrap.checks.startup import Startup
from raftctl.cluster.codec import to_json
from raftctl.cluster.gtid import GTIDSet
from raftctl.cluster.state import ClusterState
from raftctl.errors import HostError, MySQLError, RaftctlError, RefusedError, UsageError
from raftctl.inventory.load import load_inventory
from raftctl.member_files.forced_log import LogEnd
from raftctl.member_files.restore_mark import HOLD, RELEASED, RestoreMark
from raftctl.mysql.observe.server_facts import Plugin, bare_facts
from raftctl.operations import cluster_restore
from raftctl.operations.cluster_restore import ClusterRestore
from raftctl.runner.steps import Runner
from tests.support.builders.backup_life import Life
from tests.support.builders.member_facts import cluster_state, gtids, replica_mysqld

NAMES = ("db1", "db2", "db3")
WRITTEN, RESTORED = 100, 90
NEW_UUID = "99999999-9999-9999-9999-999999999999"


def seen(name, executed=WRITTEN, received=None):
    return replica_mysqld(name=name, executed=executed, received=received or executed).observation


class Host:
    """Plays `RestoredHost` in the `world` of the test."""

    world = None

    def __init__(self, host, *_):
        self.host, self.name, self.directory = host, host.name, "/state"
        self.files = self.world.files[host.name]

    def logged_state(self):
        return self.world.state

    def read_mark(self, name):
        return None

    def write(self, name, content):
        self.files[name] = content

    def remove(self, name):
        self.files.pop(name, None)

    def end_controller(self):
        self.world.controllers.pop(self.name, None)

    def observe(self):
        return self.world.seen.get(self.name)

    def fence(self):
        self.world.at_the_fence()

    def give_up_data(self):
        self.world.given_up.add(self.name)

    def has_given_up(self):
        return self.name in self.world.given_up

    def keep_clients_out(self):
        pass

    def forget_transactions(self):
        pass

    def release(self):
        self.files[RELEASED] = self.files.pop(HOLD.name)


class World:
    """A healthy cluster whose restore succeeds, until a test changes an attribute or an entry of `jobs`."""

    def __init__(self, directory, monkeypatch):
        hosts = "".join(f"    {name}: {{ansible_host: 192.0.2.{name[-1]}}}\n" for name in NAMES)
        (directory / "inventory.yaml").write_text(f"orders:\n  vars: {{raftctl: {{}}}}\n  hosts:\n{hosts}")
        self.cluster = load_inventory(directory / "inventory.yaml").cluster()
        self.state, self.seen = cluster_state(), {name: seen(name) for name in NAMES}
        self.controllers = {name: SimpleNamespace(version=__version__, secrets="same") for name in NAMES}
        self.files, self.given_up = {name: {} for name in NAMES}, set()
        self.at_the_fence, self.target = lambda: None, Target(time=1.0)
        self.facts = dict.fromkeys(NAMES, bare_facts("8.4.3", {}))
        self.settings, self.log_in, self.status = mock.Mock(), mock.Mock(), SimpleNamespace(members=[], issues=[])
        life = Life()
        life.write(RESTORED)
        life.back_up()
        self.plan = Plan(route=life.catalog.route(life.name, gtids(RESTORED)), time=1.0, left_out=GTIDSet())
        self.jobs = {
            jobs.JudgeArchive: lambda _: jobs.ArchiveVerdict(history=life.name),
            PlanRestore: lambda _: self.plan,
            jobs.Build: lambda _: Built(self.plan.route),
            jobs.Install: lambda _: self.install(),
        }
        monkeypatch.setattr(Host, "world", self)
        played = {
            "RestoredHost": Host,
            "with_known_ports": lambda cluster: cluster,
            "load_secrets": lambda _: SimpleNamespace(cluster_id="one"),
            "api_of": lambda _: SimpleNamespace(fetch_all=lambda *_: self.controllers),
            "settings_for": lambda *_: self.settings,
            "run_on_member": lambda host, _settings, job, *_, **__: self.run(host.name, job),
            "run_on_host": lambda *_, **__: to_json(LogEnd(1, 3, 7)),
            "log_in": lambda _: self.log_in(),
            "read_status": lambda *_: self.status,
            "located": lambda host: host,
            "read_startup": lambda _machine, _socket, variables: Startup(
                places=(), files={}, arguments=tuple(variables)
            ),
            "revoked_here": lambda _: (),
            "SETTLE_SECONDS": 0.0,
        }
        unseen = ("services_of", "reach", "in_its_network", "MysqldActivity", "CatchUp", "admin_endpoint")
        checked_elsewhere = ("check_members", "check_passwords_in_use", "admin_secret")
        for name, value in (played | {name: mock.Mock() for name in (*unseen, *checked_elsewhere)}).items():
            monkeypatch.setattr(cluster_restore, name, value)

    def run(self, name, job):
        if isinstance(job, jobs.InspectRecipient):
            return self.facts[name]
        return self.jobs.get(type(job), lambda _: None)(job)

    def install(self, name="db1", *, uuid=NEW_UUID, undecided=()):
        self.seen[name] = replace(seen(name, RESTORED), server_uuid=uuid)
        return jobs.Installed(uuid, Events({}, undecided))

    def begin(self):
        return ClusterRestore(self.cluster, self.target, by="dba", progress=lambda *_: None, timeout=0.01)

    def restore(self):
        whole = self.begin()
        Runner().run(whole.steps(), lambda _: None)
        return whole

    def having(self, file):
        return {name for name, files in self.files.items() if file in files}


@pytest.fixture
def world(tmp_path, monkeypatch):
    return World(tmp_path, monkeypatch)


def fail(error):
    return mock.Mock(side_effect=error)


def test_a_restore_that_meets_no_trouble_gives_up_all_old_data_and_leaves_no_mark(world):
    whole = world.restore()
    assert (whole.primary, whole.notes, world.given_up) == ("db1", [], set(NAMES))
    assert world.having(HOLD.name) | world.having(RELEASED) == set()


# --- before anything stops ---


def test_hosts_without_a_cluster_are_refused(world):
    world.state = ClusterState()
    with pytest.raises(RefusedError) as refused:
        world.begin()
    assert refused.value.reason == "not-initialized"


@pytest.mark.parametrize("difference", [{"version": "1.2.0"}, {"secrets": "others"}])
def test_a_host_with_another_release_or_other_passwords_is_refused(world, difference):
    vars(world.controllers["db3"]).update(difference)
    with pytest.raises(RefusedError) as refused:
        world.begin()
    assert refused.value.reason == "hosts-differ"


def test_a_cluster_without_backups_is_a_mistake_of_usage(world):
    world.settings = None
    with pytest.raises(UsageError):
        world.begin()


def test_a_refusal_names_the_marks_with_which_an_earlier_restore_holds_controllers(world, monkeypatch):
    held = RestoreMark(incarnation=1)
    monkeypatch.setattr(Host, "read_mark", lambda host, name: held if (host.name, name) == ("db2", HOLD.name) else None)
    world.jobs[jobs.CheckFit] = fail(RefusedError("no room", reason="no-room"))
    with pytest.raises(RefusedError) as refused:
        world.begin()
    assert f"db2:/state/{HOLD.name}" in refused.value.__notes__[0]


@pytest.mark.parametrize("cause", ["no backup reaches the present", "an outside source"])
def test_the_plan_names_each_further_loss(world, cause):
    usual = world.begin().warnings
    if cause == "an outside source":
        world.state = replace(world.state, sources={"old": mock.Mock()})
    else:
        world.jobs[jobs.JudgeArchive] = lambda _: jobs.ArchiveVerdict(has_gap=True)
    assert len(set(world.begin().warnings) - set(usual)) == 1


@pytest.mark.parametrize(
    "difference",
    [
        {"version": "8.0.40"},
        {"version": "9.7.0"},
        {"variables": {"character_set_server": "latin1"}},
        {"variables": {"version_compile_machine": "aarch64"}},
        {"plugin_files": frozenset()},
    ],
)
def test_a_member_that_could_not_be_rebuilt_is_refused_unless_it_is_away(world, difference):
    world.facts["db1"] = replace(world.facts["db1"], plugin_details={"audit": Plugin("AUDIT", "audit.so")})
    world.facts["db2"] = replace(world.facts["db2"], version="8.4.5")
    world.facts["db3"] = replace(world.facts["db3"], **difference)
    with pytest.raises(RefusedError) as refused:
        world.begin()
    assert (refused.value.reason, [cause[:3] for cause in refused.value.causes]) == ("no-rebuild", ["db3"])
    del world.seen["db3"]
    assert world.begin().primary == "db1"


@pytest.mark.parametrize(
    ("found", "reason"), [({"needs_keys": True}, "no-rebuild"), ({"unreadable": ("shop.cards",)}, "unreadable-tables")]
)
def test_what_only_the_copy_shows_is_refused_before_writes_stop(world, found, reason):
    world.jobs[jobs.Build] = lambda _: Built(world.plan.route, **found)
    with pytest.raises(RefusedError) as refused:
        world.restore()
    assert (refused.value.reason, set(world.controllers)) == (reason, set(NAMES))


# --- while there is a way back ---


def force_members_has_run(world):
    world.state = replace(world.state, incarnation=2)


def a_controller_has_started_again(world):
    world.controllers["db3"] = SimpleNamespace()


def the_primary_does_not_return(world):
    world.seen.pop("db1", None)


def nobody_has_applied_the_last_write(world):
    world.seen = {name: seen(name, WRITTEN - 1, WRITTEN) for name in NAMES}


def a_write_slips_past_the_archive(world):
    world.jobs[jobs.Archive] = lambda _: world.seen.update(db1=seen("db1", WRITTEN + 1))


def the_repository_takes_nothing(world):
    world.jobs[jobs.Archive] = fail(HostError("the repository is away"))


@pytest.mark.parametrize(
    ("trouble", "reason"),
    [
        (force_members_has_run, "plan-changed"),
        (a_controller_has_started_again, "plan-changed"),
        (the_primary_does_not_return, "not-archived"),
        (nobody_has_applied_the_last_write, "not-archived"),
        (a_write_slips_past_the_archive, "not-archived"),
        (the_repository_takes_nothing, "not-archived"),
    ],
)
def test_trouble_after_the_fence_gives_up_no_data_and_lets_the_controllers_go_on(world, trouble, reason):
    world.at_the_fence = lambda: trouble(world)
    with pytest.raises(RefusedError) as refused:
        world.restore()
    assert (refused.value.reason, world.given_up, world.having(HOLD.name)) == (reason, set(), set())


def test_a_restore_whose_plan_has_named_the_loss_goes_on_without_the_archive(world):
    del world.seen["db1"]
    world.jobs[jobs.Archive] = fail(HostError("its binary log is damaged"))
    world.jobs[jobs.Install] = lambda _: world.install("db2")
    whole = world.restore()
    assert whole.primary == "db2"
    assert sum("cannot archive" in note for note in whole.notes) == 1


def the_copy_lacks_rows(world):
    world.jobs[jobs.Build] = lambda _: Built(world.plan.route, differences=("t.m lacks rows",))


def the_last_writes_are_known_and_cannot_be_archived(world):
    del world.seen["db1"]
    world.target = Target()
    world.jobs[jobs.Archive] = fail(HostError("its binary log is damaged"))
    world.jobs[jobs.Install] = lambda _: world.install("db2")


@pytest.mark.parametrize(
    ("trouble", "reason"),
    [(the_copy_lacks_rows, "rows-differ"), (the_last_writes_are_known_and_cannot_be_archived, "not-archived")],
)
def test_other_rows_than_the_clusters_are_refused_unless_they_are_accepted(world, trouble, reason):
    trouble(world)
    with pytest.raises(RefusedError) as refused:
        world.restore()
    assert (refused.value.reason, world.given_up, world.having(HOLD.name)) == (reason, set(), set())
    world.target = replace(world.target, accepts_differences=True)
    assert world.restore().notes
    assert world.given_up == set(NAMES)


# --- from the point of no return on ---


def assert_held_and_told_how_to_finish(world, error):
    assert (world.having(HOLD.name), world.having(RELEASED)) == (set(NAMES), set())
    assert "`raftctl restore --to-time 1970-01-01T00:00:01.000000Z`" in error.__notes__[-1]


def test_a_failed_installation_keeps_the_controllers_waiting_and_the_replicas_data(world):
    world.jobs[jobs.Install] = fail(RaftctlError("the CLONE did not finish"))
    with pytest.raises(RaftctlError) as failed:
        world.restore()
    assert_held_and_told_how_to_finish(world, failed.value)
    assert world.given_up == {"db1"}


def test_a_primary_that_keeps_its_uuid_is_not_opened(world):
    """It would use the numbers of the transactions again that the restore has given up."""
    world.jobs[jobs.Install] = lambda _: world.install(uuid=seen("db1").server_uuid)
    with pytest.raises(HostError) as failed:
        world.restore()
    assert_held_and_told_how_to_finish(world, failed.value)


def test_a_primary_that_has_changed_since_the_installation_is_not_opened(world):
    def change(_):
        world.seen["db1"] = replace(world.seen["db1"], gtid_executed=gtids(RESTORED + 1))

    world.jobs[jobs.Discard] = change
    with pytest.raises(RefusedError) as refused:
        world.restore()
    assert refused.value.reason == "not-proven"
    assert_held_and_told_how_to_finish(world, refused.value)


def test_undecided_events_and_a_void_password_are_told_and_stop_nothing(world):
    world.jobs[jobs.Install] = lambda _: world.install(undecided=("shop.nightly",))
    world.log_in = fail(MySQLError("access denied"))
    events, password = world.restore().notes
    assert "shop.nightly" in events
    assert password.startswith(world.cluster.admin.user)


def test_a_member_that_does_not_get_ready_is_named_and_a_repeat_will_know_that_writes_have_begun(world):
    world.status.members = [SimpleNamespace(name="db3", note="no room", vote="learner", should_vote=True)]
    with pytest.raises(RaftctlError) as failed:
        world.restore()
    assert failed.value.causes == ("db3: no room",)
    assert (world.having(HOLD.name), world.having(RELEASED)) == (set(), set(NAMES))
