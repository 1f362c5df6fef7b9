"""The rolling upgrade from the last release, while an application writes."""

from __future__ import annotations

import contextlib
from pathlib import Path

import pytest
import yaml

from raftctl import __version__
from raftctl.bootstrap import version_rise
from raftctl.cluster.state import CLUSTER_VERSION
from raftctl.hosts.services import Unit
from raftctl.sandbox.cluster import Target
from tests.support.backups import answer
from tests.support.old_clusters import GETS_ITS_FILES, TODAY, OldSandbox, history_of, sandbox_of
from tests.support.releases import LAST_RELEASE

pytestmark = [pytest.mark.mysql, pytest.mark.timeout(1200), pytest.mark.usefixtures("distribution")]

MEMBERS = ("db1", "db2", "db3")
SETTINGS = {2: ("acknowledge_from=disk", "failover.when_slow=warn"), 5: ()}  # by the cluster version that they need


def last_release(tmp_path: Path, engine: str, version: int) -> contextlib.AbstractContextManager[OldSandbox]:
    settings = [one for one in SETTINGS[version] if engine != "group" or not one.startswith("acknowledge_from")]
    return sandbox_of(LAST_RELEASE, tmp_path, settings=(f"engine={engine}", *settings))


@pytest.mark.parametrize(("engine", "version"), [("semi-sync", 5), ("group", 2)])
def test_a_crash_of_the_primary_at_each_step_loses_no_write(tmp_path: Path, engine: str, version: int) -> None:
    with last_release(tmp_path, engine, version) as old:
        stage, crashes = old.stage, []

        def crash() -> None:
            crashes.append((list(stage.versions().values()).count(__version__), stage.wait_healthy().cluster_version))
            old.crash_the_primary()
            assert writer.wait_for(20, 120), stage.story()

        def before_each_step(line: str) -> None:
            if line.endswith(GETS_ITS_FILES) or line == "raising the cluster version":
                crash()

        with stage.writing() as writer:
            old.upgrade(before_each_step)
            crash()
        assert crashes == [(0, version), (1, version), (2, version), (3, version), (3, CLUSTER_VERSION)]
        assert stage.verify(writer).acknowledged >= 120


@pytest.mark.parametrize(("engine", "version"), [("semi-sync", 2), ("group", 5)])
def test_the_way_back_is_open_until_the_version_rises(tmp_path: Path, engine: str, version: int) -> None:
    with last_release(tmp_path, engine, version) as old:
        stage = old.stage

        def look() -> tuple[set[str], int, object]:
            status = stage.wait_healthy()
            return set(stage.versions().values()), status.cluster_version, (status.epoch, old.mysqlds())

        rise, undisturbed = version_rise.plan_line(stage.cluster.inventory.name), look()[2]
        plan = answer(stage, "bootstrap", "--dry-run")["plan"]
        moves = plan[plan.index(rise) + 1 :]  # to safer defaults
        assert [line.partition(":")[0] for line in moves] == (["group.exit_state_action"] if engine == "group" else [])
        with stage.writing(patience=60) as writer:
            report = old.upgrade(keep_way_back=True)
        assert (look(), writer.errors) == (({__version__}, version, undisturbed), [])
        assert (rise in report.changed, report.warnings[-1].check) == (False, version_rise.CHECK)
        assert answer(stage, "bootstrap", "--yes", "--keep-way-back")["changed"] == []
        assert answer(stage, "bootstrap", "--dry-run")["plan"] == [rise, *moves]
        stage.verify(writer)

        with stage.writing() as writer:
            stage.make_primary("db2")
            answer(stage, "member", "rebuild", "db3", "--yes")
        stage.verify(writer)

        history, undisturbed = history_of(stage), look()[2]
        with stage.writing(patience=60) as writer:
            old.install(old.release.tree)
            old.run("bootstrap", "--yes")
            assert look() == ({LAST_RELEASE}, version, undisturbed)
            assert old.history()[: len(history)] == history
            old.install(TODAY)
            assert answer(stage, "bootstrap", "--yes")["changed"][-1 - len(moves) :] == [rise, *moves]
            assert look() == ({__version__}, CLUSTER_VERSION, undisturbed)

            controllers = [old.pid(name, Unit.CONTROLLER) for name in MEMBERS]
            refused = old.release.attempt("-i", str(stage.sandbox.inventory), "bootstrap", "--yes")
            assert (refused.returncode, f"raftctl {__version__}" in refused.stderr) == (2, True), refused
            assert [old.pid(name, Unit.CONTROLLER) for name in MEMBERS] == controllers
        assert (look(), writer.errors) == (({__version__}, CLUSTER_VERSION, undisturbed), [])
        stage.verify(writer)


def test_a_dead_member_blocks_the_rise_until_it_is_removed(tmp_path: Path) -> None:
    with last_release(tmp_path, "semi-sync", 5) as old:
        stage = old.stage
        old.upgrade(keep_way_back=True)
        stage.sandbox.kill("db3", Target.HOST)

        refused = stage.raftctl("bootstrap", "--yes")
        assert (refused.returncode, "`raftctl member remove --help`" in refused.stderr) == (1, True), refused
        assert stage.status().cluster_version == 5

        answer(stage, "member", "remove", "db3", "--yes")
        inventory = yaml.safe_load(stage.sandbox.inventory.read_text())
        del inventory["all"]["children"]["sandbox"]["hosts"]["db3"]
        stage.sandbox.inventory.write_text(yaml.safe_dump(inventory))
        answer(stage, "bootstrap", "--yes")
        assert answer(stage, "status")["cluster_version"] == CLUSTER_VERSION
