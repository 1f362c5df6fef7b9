"""The old names do what they did."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import msgspec
import pytest
import typer

from raftctl.bootstrap.checks.finding import failure
from raftctl.cli.app import Output
from raftctl.cli.commands import controller
from raftctl.cli.views.render import emit
from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.commands import InitCluster
from raftctl.cluster.facts import MemberFacts
from raftctl.cluster.request_bodies import AddRequest, RemoveRequest, SetRequest, SwitchoverRequest
from raftctl.controller.coordination.messages import OperationResult
from raftctl.controller.node import Node
from raftctl.errors import UsageError
from raftctl.migrations.old_names import todays_body
from raftctl.sandbox import layout
from raftctl.sandbox.cluster import open_or_plan
from tests.compatibility.describe import example
from tests.compatibility.recorded import unpack_files
from tests.support.builders.api_server import api
from tests.support.builders.planner_builders import a_member
from tests.support.program import run_program


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("gate", "pre-start"),
        ("hand-over", "pre-stop"),
        ("guard", "watchdog"),
        ("go-on-alone", "become-sole-voter"),
        ("begin-anew", "join-with-empty-log"),
    ],
)
def test_an_old_controller_command_is_a_hidden_name_of_the_new_one(old: str, new: str) -> None:
    commands = typer.main.get_command(controller.app).commands
    assert commands[old].hidden
    assert commands[old].callback.__wrapped__ is commands[new].callback.__wrapped__


def test_the_gate_of_an_installed_drop_in_runs_without_the_argument_parser(tmp_path: Path) -> None:
    member = unpack_files("1.0.0", tmp_path) / "db1"
    (member / "state" / "mysqld.json").unlink()  # the check ends at once if no controller has managed this mysqld
    command = ["-X", "importtime", "-m", "raftctl", "controller", "gate", "--config", str(member / "controller.yaml")]
    done = subprocess.run([sys.executable, *command], capture_output=True, text=True, timeout=120, check=False)
    imported = {line.rpartition("|")[2].strip() for line in done.stderr.splitlines()}
    assert done.returncode == 0, done.stderr
    assert "raftctl.controller.mysqld_unit.pre_start" in imported
    assert "typer" not in imported


@pytest.mark.parametrize("output", [Output.JSON, Output.YAML])
def test_a_finding_has_its_fix_under_both_names(output: Output, capsys: pytest.CaptureFixture[str]) -> None:
    emit({"findings": [failure("db1", "disk", "full", "free some space")]}, output)
    (finding,) = msgspec.yaml.decode(capsys.readouterr().out)["findings"]
    assert finding["mend"] == finding["fix"] == "free some space"


async def test_the_api_answers_with_both_names(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Node, "facts", lambda _: example(MemberFacts))
    async with api(tmp_path) as ask, ask("GET", "/v1/member") as answer:
        facts = await answer.json()
    state, mysql = facts["state"], facts["report"]["mysql"]
    assert (state["floor"], state["roster"]) == (state["required_gtids"], state["member_changes"])
    assert (facts["guard_secrets"], mysql["stranded"]) == (facts["watchdog_secrets"], mysql["needs_rebuild"])


UNUSED = {"name": "", "member": None, "role": None, "zone": None, "priority": None}
NEW = a_member("db4")


@pytest.mark.parametrize(
    ("path", "body", "expected"),
    [
        ("members/add", UNUSED | {"name": "db4", "member": NEW}, (AddRequest(member=NEW), False)),
        ("members/remove", UNUSED | {"name": "db2"}, (RemoveRequest(name="db2"), False)),
        ("members/set", UNUSED | {"name": "db2", "zone": "a"}, (SetRequest(name="db2", zone="a"), False)),
        ("members/remove", {"name": "db2", "zone": "a"}, None),
        ("members/remove", {"name": "db2", "zones": None}, None),
        *((f"switchover?dry_run={word}", {}, (SwitchoverRequest(), True)) for word in ("1", "true", "Yes")),
        *((f"switchover?dry_run={word}", {}, (SwitchoverRequest(), False)) for word in ("0", "False", "no")),
    ],
)
async def test_a_request_of_the_first_release_means_the_same(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, path: str, body: dict[str, Any], expected: object
) -> None:
    carried_out = []

    async def find_leader(node: Node) -> str:
        return node.name

    async def carry_out(_: Node, request: object, *, dry_run: bool, is_wanted: object) -> OperationResult:
        carried_out.append((request, dry_run))
        return OperationResult(applied=True)

    monkeypatch.setattr(Node, "find_leader", find_leader)
    monkeypatch.setattr(Node, "carry_out", carry_out)
    async with api(tmp_path) as ask, ask("POST", f"/v1/{path}", data=to_json(body)) as answer:
        assert (answer.status, carried_out) == ((200, [expected]) if expected else (400, []))


def test_a_new_cluster_may_name_its_required_gtids_floor() -> None:
    command = example(InitCluster)
    old = to_json(command).replace(b'"required_gtids"', b'"floor"')
    assert "floor" in json.loads(old)
    assert from_json(todays_body("/v1/commands/init", old, InitCluster.__struct_fields__), InitCluster) == command


def test_an_ungated_start_skips_the_pre_start_check(tmp_path: Path) -> None:
    sandbox = unpack_files("1.0.0", tmp_path)
    run_program("sandbox", "start", str(sandbox), "db2", "mysqld", "--ungated", timeout=60)  # fails: the host is off
    assert [path.relative_to(sandbox) for path in sandbox.rglob("gate-open")] == [Path("db2/state/gate-open")]


def test_the_default_engine_may_be_named_for_an_existing_sandbox(tmp_path: Path) -> None:
    shape = layout.load(unpack_files("0.1.0", tmp_path)).shape

    def with_engine(engine: str) -> layout.Shape:
        return msgspec.structs.replace(shape, settings=shape.settings | {"engine": engine})

    assert open_or_plan(tmp_path, with_engine("semi-sync")).layout.shape == shape
    with pytest.raises(UsageError, match="other hosts or settings"):
        open_or_plan(tmp_path, with_engine("group"))


def test_the_base_image_becomes_the_image_of_the_sandbox(tmp_path: Path) -> None:
    """`up` refuses an existing sandbox of another shape, before it needs Docker."""
    layout.save(tmp_path, layout.plan(tmp_path, layout.Shape(image="debian:12")))
    environment = {"DOCKER_HOST": f"unix://{tmp_path}/none.sock"}
    up = ("sandbox", "up", str(tmp_path), "--driver", "docker", "--base-image")
    assert run_program(*up, "debian:11", env=environment, timeout=60).returncode == 2
    assert "no Docker engine" in run_program(*up, "debian:12", env=environment, timeout=60).stderr


def test_the_demo_does_not_take_a_directory_that_it_would_have_to_remove(tmp_path: Path) -> None:
    precious = tmp_path / "sandbox" / "precious"
    precious.parent.mkdir()
    precious.write_text("data")
    done = run_program("sandbox", "demo", "--directory", str(tmp_path), timeout=60)
    assert (done.returncode, precious.read_text()) == (2, "data")
    assert str(precious.parent) in done.stderr
