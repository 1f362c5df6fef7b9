"""One URL throttles schema changes and batch jobs through a change of primary. The scripts are those of the guide."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import re
import shlex
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftctl.sandbox.cluster import Target
from raftctl.sandbox.up import bring_up
from raftctl.sandbox.writer import TABLE
from tests.support import vip
from tests.support.as_root import holding, roles, sql
from tests.support.programs.name_servers import ZONE, NameServer, name_server
from tests.support.stage import CALM, WAIT_SECONDS, Stage, reopened, start_stage
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.mysql, pytest.mark.netns]

GUIDE = Path(__file__).resolve().parents[3] / "docs" / "operate" / "schema-changes.md"
NAME = f"db.{ZONE}"
PAUSE_SECONDS = 60.0  # pt-online-schema-change looks at its file again after this time
FILL = "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 400) SELECT 1 FROM n a, n b LIMIT {}"


@pytest.fixture(scope="module")
def site(distribution) -> Iterator[tuple[Stage, NameServer]]:
    """The cluster already runs when it gets its name."""
    with (
        start_stage(settings=(*CALM, "failover.cooldown=0s"), vip=True) as made,
        name_server("knot", made.sandbox.layout.network().outside_address) as dns,
    ):
        sandbox = bring_up(made.sandbox.directory, changes=dns.settings(NAME))
        yield reopened(dataclasses.replace(made, sandbox=sandbox)), dns


@pytest.fixture
def stage(site) -> Stage:
    return site[0]


def code_at(stage: Stage, host: str, *options: str) -> str:
    """Return the status of a HEAD request, as gh-ost sends it. It is 000 if the certificate does not fit."""
    command = ["curl", "-sI", "-m", "5", "--noproxy", "*", "-o", os.devnull, "-w", "%{http_code}", *options]
    command += ["--cacert", str(stage.cluster.inventory.credentials / "ca.crt"), f"https://{host}:8008/throttle?lag=2s"]
    return subprocess.run(command, capture_output=True, text=True, timeout=WAIT_SECONDS, check=False).stdout


def wait_for_code(site, code: str, *, without: str = "", address: str = "") -> None:
    """Wait until the VIP, the published name and every member answer with `code`."""
    stage, dns = site
    hosts = [host.address for host in stage.cluster.inventory.hosts if host.name != without]

    def answers() -> list[str]:
        by_name = code_at(stage, NAME, "--resolve", f"{NAME}:8008:{dns.records(NAME)[0]}")
        return [by_name, *(code_at(stage, host) for host in (address or vip.address_of(stage.sandbox), *hosts))]

    try:
        wait_until(lambda: set(answers()) == {code}, what=f"all answer {code}", timeout=WAIT_SECONDS)
    except AssertionError as error:
        raise AssertionError(f"{error}: {answers()}") from None


@contextlib.contextmanager
def lagging(stage: Stage, replica: str) -> Iterator[None]:
    """A reader's lock holds up the applier, as in a dump."""
    primary = stage.healthy_primary()
    sql(stage, primary, "CREATE DATABASE IF NOT EXISTS shop", "CREATE TABLE IF NOT EXISTS shop.held (id SERIAL)")
    stage.wait_equal(primary)
    with holding(stage, replica, "LOCK TABLES shop.held READ"):
        sql(stage, primary, "INSERT INTO shop.held VALUES ()")
        yield


@contextlib.contextmanager
def running(stage: Stage, directory: Path, script: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run a script of the guide at the sandbox's VIP. Its output is in the file `output`."""
    shutil.copy(stage.cluster.inventory.credentials / "ca.crt", directory)
    (directory / ".my.cnf").write_text(f"[client]\nuser={stage.login.user}\npassword={stage.login.password.reveal()}\n")
    command = ["sh", "-c", script.replace("192.0.2.50", vip.address_of(stage.sandbox))]
    environment = {"PATH": os.environ["PATH"], "HOME": str(directory)}
    with (directory / "output").open("ab") as output:
        process = subprocess.Popen(
            command, cwd=directory, env=environment, stdout=output, stderr=output, start_new_session=True
        )
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def block_with(words: str) -> str:
    (found,) = (block for block in re.findall(r"(?ms)^```sh\n(.*?)^```", GUIDE.read_text()) if words in block)
    return found


def let_the_application_in(stage: Stage, primary: str) -> None:
    sql(stage, primary, "CREATE DATABASE IF NOT EXISTS shop", f"GRANT ALL ON shop.* TO {stage.login.user}")


def test_only_replicas_that_serve_hold_a_job(site, stage: Stage) -> None:
    replica = roles(stage)[1][0]
    wait_for_code(site, "200")
    with lagging(stage, replica):
        wait_for_code(site, "503")
        assert stage.raftctl("member", "drain", replica, "--yes").returncode == 0
        wait_for_code(site, "200")
        assert stage.raftctl("member", "undrain", replica, "--yes").returncode == 0
        wait_for_code(site, "503")
        stage.sandbox.freeze(replica, Target.HOST)
        try:
            wait_for_code(site, "200", without=replica)
        finally:
            stage.sandbox.thaw(replica, Target.HOST)
    stage.wait_healthy()


def test_a_batch_job_waits_for_a_replica_and_outlasts_a_switchover(site, stage: Stage, distribution, tmp_path) -> None:
    old, (target, slow) = roles(stage)
    let_the_application_in(stage, old)
    table = "CREATE TABLE shop.visits (id SERIAL, is_expired BOOL, KEY (is_expired))"
    fill = f"INSERT INTO shop.visits (is_expired) {FILL.format(20_000)}"
    sql(stage, old, table, fill, "INSERT INTO shop.visits (is_expired) VALUES (0)")

    def rows_left(member: str) -> int:
        return sql(stage, member, "SELECT COUNT(*) FROM shop.visits")[0][0]

    # The fourth step has been allowed, and waits here for the switchover.
    client = f"""mysql() {{
      echo >> steps
      [ "$(wc -l < steps)" != 4 ] || {{ touch lingers; while [ -e lingers ]; do sleep 0.1; done; }}
      {shlex.join(distribution.client_argv)} "$@"
    }}
    """
    with contextlib.ExitStack() as lag:
        lag.enter_context(lagging(stage, slow))
        wait_for_code(site, "503")
        with running(stage, tmp_path, "set -x\n" + client + block_with("shop.visits")) as job:
            wait_until(lambda: (tmp_path / "output").read_text().count("sleep 1") >= 2, what="the job waits")
            assert rows_left(old) == 20_001
            lag.close()
            wait_until((tmp_path / "lingers").exists, what="three steps", timeout=WAIT_SECONDS)
            assert rows_left(old) == 17_001
            stage.make_primary(target)
            (tmp_path / "lingers").unlink()
            assert job.wait(WAIT_SECONDS) == 0
    assert rows_left(target) == 1
    wait_for_code(site, "200")


def test_pt_online_schema_change_pauses_and_loses_nothing_in_a_switchover(site, stage: Stage, tmp_path) -> None:
    if not shutil.which("pt-online-schema-change"):
        pytest.skip("install the package percona-toolkit")
    old, (target, slow) = roles(stage)
    assert stage.raftctl("config", "set", "mysqld.log_bin_trust_function_creators=ON", "--yes").returncode == 0
    table, rows = f"{stage.database}.{TABLE}", 50_000
    script = block_with("shop.visits").splitlines()[0] + "\n" + block_with("--pause-file")
    script = script.replace("D=shop,t=orders", f"D={stage.database},t={TABLE}").replace("total", "spare")
    script = script.replace("--execute", "--no-version-check --execute")  # it would call its makers

    def said() -> str:
        return (tmp_path / "output").read_text()

    def column_type(member: str) -> str:
        return sql(stage, member, f"SHOW COLUMNS FROM {table} LIKE 'spare'")[0][1]

    def copied() -> int:
        assert tool.poll() is None, said()
        count = f"SELECT COUNT(*) FROM {stage.database}._{TABLE}_new WHERE n = -1"
        return sql(stage, old, count)[0][0] if "Copying" in said() else 0

    with vip.writing(stage, patience=30.0) as writer:
        sql(stage, old, f"ALTER TABLE {table} ADD spare INT NOT NULL DEFAULT 0, ALGORITHM=INSTANT")
        sql(stage, old, f"INSERT INTO {table} (n) {FILL.format(rows).replace('SELECT 1 FROM', 'SELECT -1 FROM')}")
        sql(stage, old, f"ANALYZE TABLE {table}")  # else the tool takes it for one chunk
        slowly = script.replace("--execute", "--chunk-size=100 --sleep=1 --execute")
        with running(stage, tmp_path, slowly) as tool:
            assert wait_until(copied, what="the first chunk", timeout=WAIT_SECONDS) < rows, said()
            with lagging(stage, slow):
                wait_until(lambda: "orders.pause exists" in said() or tool.poll(), what="a pause", timeout=WAIT_SECONDS)
                assert tool.poll() is None, said()
            stage.make_primary(target)
            assert tool.wait(PAUSE_SECONDS + WAIT_SECONDS) != 0, said()
        assert (column_type(target), writer.wait_for(20, WAIT_SECONDS)) == ("int", True), said()
        for trigger, *_ in sql(stage, target, f"SHOW TRIGGERS FROM {stage.database}"):
            sql(stage, target, f"DROP TRIGGER {stage.database}.{trigger}")
        sql(stage, target, f"DROP TABLE IF EXISTS {stage.database}._{TABLE}_new")
        with running(stage, tmp_path, script) as tool:
            assert tool.wait(2 * PAUSE_SECONDS + WAIT_SECONDS) == 0, said()[-3000:]
    assert sql(stage, target, f"DELETE FROM {table} WHERE n = -1", "SELECT ROW_COUNT()") == ((rows,),)
    stage.verify(writer)
    assert {column_type(member) for member in stage.sandbox.layout.names} == {"bigint"}
    assert stage.raftctl("checksum", stage.database).returncode == 0


def test_the_certificates_fit_after_a_new_vip_and_a_rotation(site, stage: Stage) -> None:
    other = vip.address_of(stage.sandbox).replace(".100", ".101")
    done = stage.raftctl("config", "set", f"vip.address={other}/24", "--yes")
    assert (done.returncode, "certificate" in done.stderr) == (0, False), done
    wait_for_code(site, "200", address=other)
    assert stage.raftctl("rotate", "certificates", "--yes").returncode == 0
    reopened(stage).switch_over()
    wait_for_code(site, "200", address=other)
