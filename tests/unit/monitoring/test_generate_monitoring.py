"""`raftctl generate prometheus`, `alerts` and `grafana`."""

from __future__ import annotations

import itertools
import json

import pytest
import yaml
from typer.testing import CliRunner

from raftctl.cli.main import app
from raftctl.errors import UsageError


@pytest.fixture
def inventory(tmp_path):
    """`orders` and `users` are bootstrapped, `new` is not, and `quiet` serves no metrics."""
    clusters = {
        name: {"hosts": {f"{name}{n}": {} for n in (1, 2, 3)}, "vars": {"raftctl": {}}}
        for name in ("orders", "users", "new", "quiet")
    }
    clusters["orders"]["hosts"]["orders3"] = {"ansible_host": "2001:db8::3", "raftctl_role": "witness"}
    clusters["quiet"]["vars"]["raftctl"] = {"monitoring": {"enabled": False}}
    (tmp_path / "hosts.json").write_text(json.dumps(clusters))
    for name in ("orders", "users", "quiet"):
        (tmp_path / ".raftctl" / name).mkdir(parents=True)
        (tmp_path / ".raftctl" / name / "ca.crt").touch()
    return tmp_path / "hosts.json"


def generate(*arguments):
    done = CliRunner().invoke(app, ["generate", *map(str, arguments)], catch_exceptions=False)
    assert done.exit_code == 0, done.output
    return done


def test_each_cluster_has_a_job_with_its_own_authority(inventory):
    done = generate("prometheus", "-i", inventory)
    (jobs,) = yaml.safe_load(done.stdout).values()
    assert {job["job_name"]: job["tls_config"]["ca_file"] for job in jobs} == {
        f"raftctl-{name}": str(inventory.parent / ".raftctl" / name / "ca.crt") for name in ("orders", "users")
    }
    witness = {"targets": ["[2001:db8::3]:8008"], "labels": {"cluster": "orders", "instance": "orders3"}}
    assert witness in [one for job in jobs for one in job["static_configs"]]
    assert [name in done.stderr for name in ("new", "quiet")] == [True, True]


def test_for_another_machine(inventory, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    flags = ("-c", "new", "--directory", "/etc/prometheus", "--rules", "rules.yml", "-o", "json")
    found = json.loads(generate("prometheus", "-i", inventory, *flags).stdout)
    assert found["rule_files"] == [str(tmp_path / "rules.yml")]
    assert [job["tls_config"]["ca_file"] for job in found["scrape_configs"]] == ["/etc/prometheus/raftctl-new.crt"]


@pytest.mark.parametrize("cluster", ["new", "quiet", "unknown"])
def test_nothing_to_scrape_is_an_error(inventory, cluster):
    with pytest.raises(UsageError):
        generate("prometheus", "-i", inventory, "-c", cluster)


def test_rules_and_dashboard_need_no_inventory(tmp_path, monkeypatch):
    monkeypatch.setenv("RAFTCTL_INVENTORY", str(tmp_path / "missing"))
    assert yaml.safe_load(generate("alerts").stdout) == json.loads(generate("alerts", "-o", "json").stdout)
    places = [panel["gridPos"] for panel in json.loads(generate("grafana").stdout)["panels"]]
    cells = [
        cell
        for at in places
        for cell in itertools.product(range(at["x"], at["x"] + at["w"]), range(at["y"], at["y"] + at["h"]))
    ]
    assert len(cells) == len(set(cells)) == 24 * (places[-1]["y"] + places[-1]["h"]), "no overlap and no hole"
