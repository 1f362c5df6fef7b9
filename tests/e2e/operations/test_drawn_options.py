"""With any common option file, `doctor` names the cause, or bootstrap, switchover, failover and rebuild work.

RAFTCTL_OPTION_SEEDS chooses other seeds, such as `7` or `3,40-59`."""

from __future__ import annotations

import contextlib
import json
import os
import re
import subprocess

import pytest

from raftctl.cluster.state import Engine
from raftctl.inventory.load import load_inventory
from raftctl.sandbox.base import Target
from tests.support import hand_made
from tests.support.drawn_options import NAMES, Past, draw
from tests.support.sandboxes import CALM_SETTINGS, mysqld_pid
from tests.support.stage import WAIT_SECONDS, run_raftctl, stage_of, start_servers

pytestmark = [pytest.mark.mysql]

SEEDS = (5, 8, 1)
LONG_SEEDS = [seed for seed in range(33) if seed not in SEEDS]
# raftctl may replace these values, and no others.
FOR_SAFETY = re.compile(
    r"(super_)?read_only|skip_replica_start|log_replica_updates|binlog_format|sync_binlog|sync_relay_log"
    r"|innodb_flush_log_at_trx_commit|relay_log_recovery|replica_preserve_commit_order|replica_skip_errors"
    r"|\w+_info_repository|rpl_semi_sync_\w+"
)
TOO_SMALL_FOR_CLONE = ("max_allowed_packet", str(1 << 20))
VARIABLE_OF = {"log_bin": "log_bin_basename", "default_time_zone": "time_zone"}


def seeds():
    if chosen := os.environ.get("RAFTCTL_OPTION_SEEDS"):
        ranges = [part.split("-") for part in chosen.split(",")]
        return [seed for ends in ranges for seed in range(int(ends[0]), int(ends[-1]) + 1)]
    return [*SEEDS, *(pytest.param(seed, marks=pytest.mark.long) for seed in LONG_SEEDS)]


@pytest.fixture(scope="module")
def draw_for_mysqld(distribution, tmp_path_factory):
    empty = tmp_path_factory.mktemp("options") / "my.cnf"
    empty.touch()
    command = [*distribution.mysqld_argv(defaults_file=empty), "--verbose", "--help"]
    text = subprocess.run(command, capture_output=True, text=True, timeout=60, check=True).stdout
    known = {name.replace("-", "_") for name in re.findall(r"^  (?:-\w, )?--([\w-]+)", text, re.MULTILINE)}
    assert "max_connections" in known
    return lambda seed: draw(seed, distribution.version, known.__contains__)


def test_the_seeds_cover_what_they_must(draw_for_mysqld):
    drawn = [draw_for_mysqld(seed) for seed in LONG_SEEDS]
    usable = [one for one in drawn if not one.has_obstacle]
    assert 0.7 * len(drawn) <= len(usable) < len(drawn)
    assert {(one.engine, one.past) for one in usable} == {(engine, past) for engine in Engine for past in Past}
    assert {one.engine for one in usable if one.has_own_certificates} == set(Engine)
    usual = {one.engine: one for one in map(draw_for_mysqld, SEEDS) if not one.has_obstacle}
    assert usual[Engine.GROUP].has_own_certificates
    assert usual[Engine.SEMI_SYNC].past is Past.REPLICATION


@pytest.mark.independent
@pytest.mark.parametrize("seed", seeds())
def test_doctor_names_the_cause_or_everything_works(seed, draw_for_mysqld):
    drawn = draw_for_mysqld(seed)
    print(drawn)  # pytest shows it if the test fails
    with start_servers(*drawn.files, settings=CALM_SETTINGS | {"engine": drawn.engine.value}) as sandbox:
        sql = hand_made.sandbox_sql(sandbox)
        shop = put_to_use(sandbox, drawn)
        values = {name: dba_values(sql, drawn, name) for name in NAMES}
        with shop.writing() if shop else contextlib.nullcontext():
            if failed := failures(findings(sandbox)):
                check_refusal(sandbox, drawn, failed)
                return
            assert not drawn.has_obstacle
            succeed(sandbox, "bootstrap", "--yes")
            stage = stage_of(sandbox)
            primary = stage.healthy_primary()
            if shop:
                assert primary == drawn.primary
                shop.wait_for_writes()
            assert not {entry.kind for entry in stage.history()} & {"begin-failover", "fenced"}, stage.story()
            if drawn.past is Past.REPLICATION:
                assert not any(hand_made.was_cloned(sql, name) for name in NAMES), stage.story()
        change_primaries_and_rebuild(stage)
        if shop:
            shop.verify(sql, NAMES)
        for name in NAMES:
            now = variables(sql, name)
            assert {variable: now[variable] for variable in values[name]} == values[name], name
        found = findings(sandbox)
        assert failures(found) == []
        if drawn.engine is Engine.GROUP:
            modes = {variables(sql, name)["group_replication_ssl_mode"] for name in NAMES}
            assert modes == {"REQUIRED" if drawn.has_own_certificates else "VERIFY_CA"}
            assert any(one["requirement"] == "group-verification" for one in found) == drawn.has_own_certificates


def put_to_use(sandbox, drawn):
    """Give the servers their past. Return the application, if there is one."""
    if drawn.past is Past.EMPTY:
        return None
    sql, port = (
        hand_made.sandbox_sql(sandbox),
        load_inventory(sandbox.inventory).cluster().host(drawn.primary).mysql_port,
    )
    replicas = [name for name in NAMES if name != drawn.primary and drawn.past is Past.REPLICATION]
    for name in replicas:
        sql(name, "CHANGE REPLICATION SOURCE TO SOURCE_SSL = 1")  # for require_secure_transport
    hand_made.replicate(sql, drawn.primary, replicas, host="127.0.0.1", port=port, semi_sync=drawn.semi_sync)
    return hand_made.Shop("127.0.0.1", port)


def variables(sql, name):
    return dict(line.partition("\t")[::2] for line in sql(name, "SHOW GLOBAL VARIABLES").splitlines())


def dba_values(sql, drawn, name):
    """Return the server's values for the drawn settings that safety does not need."""
    wanted = {VARIABLE_OF.get(option, option) for option in drawn.names(name) if not FOR_SAFETY.fullmatch(option)}
    return dict(one for one in variables(sql, name).items() if one[0] in wanted and one != TOO_SMALL_FOR_CLONE)


def findings(sandbox):
    done = run_raftctl(sandbox, "-o", "json", "doctor")
    every = json.loads(done.stdout)["findings"]
    assert (done.returncode != 0) == bool(failures(every)), done.stderr
    return every


def failures(found):
    return [one for one in found if one["severity"] == "fail"]


def succeed(sandbox, *arguments):
    done = run_raftctl(sandbox, *arguments, timeout=300)
    assert done.returncode == 0, done.stdout + done.stderr


def check_refusal(sandbox, drawn, failed):
    assert drawn.has_obstacle, failed
    for finding in failed:
        assert drawn.names(finding["host"]) & set(re.findall(r"\w+", finding["what"])), finding

    def everything():
        sql, patterns = hand_made.sandbox_sql(sandbox), ("*/*.cnf", "*/conf.d/*", "*/controller.yaml", "*/secrets.json")
        files = {path: path.read_bytes() for one in patterns for path in sandbox.directory.glob(one)}
        accounts = "SELECT user, host FROM mysql.user ORDER BY 1, 2"
        return files, [(mysqld_pid(sandbox, name), variables(sql, name), sql(name, accounts)) for name in NAMES]

    before = everything()
    done = run_raftctl(sandbox, "bootstrap", "--yes")
    assert done.returncode == run_raftctl(sandbox, "doctor").returncode, done.stderr
    assert everything() == before


def change_primaries_and_rebuild(stage):
    sql = hand_made.sandbox_sql(stage.sandbox)
    with stage.writing() as writer:

        def require_writes():
            assert writer.wait_for(20, WAIT_SECONDS), (writer.errors[-3:], stage.story())

        stage.switch_over()
        require_writes()

        crashed = stage.healthy_primary()
        stage.sandbox.kill(crashed, Target.MYSQLD, restart=False)
        stage.wait_new_primary(crashed)
        require_writes()
        stage.sandbox.start(crashed, Target.MYSQLD)

        primary = stage.healthy_primary()
        rebuilt = next(name for name in NAMES if name not in (crashed, primary))
        last_clone = "SELECT END_TIME FROM performance_schema.clone_status WHERE STATE = 'Completed'"
        before = sql(rebuilt, last_clone)
        succeed(stage.sandbox, "member", "rebuild", rebuilt, "--yes")
        stage.wait_healthy()
        assert sql(rebuilt, last_clone) not in ("", before)
        require_writes()
    stage.verify(writer)
    print(*stage.history(), sep="\n")
