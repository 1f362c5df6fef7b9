"""Bad settings make only the clusters faulty that they concern. Names and patterns select among all."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import yaml

from raftctl.errors import UsageError
from raftctl.inventory import yaml_file
from raftctl.inventory.load import load_inventory, load_with_faults
from raftctl.inventory.model import FaultyCluster

NAMES = ["shop-1", "shop-2", "billing", "stock"]
Groups = dict[str, Any]


@pytest.fixture
def groups() -> Groups:
    return {name: {"vars": {"raftctl": {}}, "hosts": {f"{name}-db{n}": {} for n in (1, 2, 3)}} for name in NAMES}


def written(directory: Path, groups: Groups) -> Path:
    (path := directory / "inventory.yaml").write_text(yaml.safe_dump({"all": {"children": groups}}, sort_keys=False))
    return path


def faulty(path: Path) -> set[str]:
    clusters = load_with_faults(path).clusters
    assert set(clusters) == set(NAMES), "none vanishes"
    return {name for name, one in clusters.items() if isinstance(one, FaultyCluster)}


MISTAKES: dict[str, Callable[[Groups], object]] = {
    "setting": lambda group: group["vars"].update(raftctl={"durabilty": "all"}),
    "value": lambda group: group["vars"].update(raftctl={"durability": 7}),
    "host's setting": lambda group: group["hosts"]["shop-2-db1"].update(raftctl_role="wittness"),
    "range": lambda group: group["hosts"].update({"db[3:1]": {}}),
    "no hosts": lambda group: group.pop("hosts"),
    "list of hosts": lambda group: group.update(hosts=["a", "b"]),
    "section": lambda group: group.update(host=group.pop("hosts")),
    "vars misspelled": lambda group: group.update(var=group.pop("vars")),
    "vars forgotten": lambda group: group.update(group.pop("vars")),
    "list of vars": lambda group: group.update(vars=[group["vars"]]),
    "child group": lambda group: group.update(children={"more": {"hosts": 5}}),
}


@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_mistake_concerns_its_own_cluster(tmp_path: Path, groups: Groups, mistake: str) -> None:
    MISTAKES[mistake](groups["shop-2"])
    path = written(tmp_path, groups)
    assert faulty(path) == {"shop-2"}
    assert load_with_faults(path).cluster("shop-1").voters == ("shop-1-db1", "shop-1-db2", "shop-1-db3")
    for refused in (lambda: load_with_faults(path).cluster("shop-2"), lambda: load_inventory(path)):
        with pytest.raises(UsageError, match="shop-2"):
            refused()


@pytest.mark.parametrize("file", ["group_vars/shop-2.yml", "host_vars/shop-2-db1.yml"])
def test_a_broken_file_concerns_its_own_cluster(tmp_path: Path, groups: Groups, file: str) -> None:
    if file.startswith("group"):
        del groups["shop-2"]["vars"]
    (tmp_path / file).parent.mkdir()
    (tmp_path / file).write_text("raftctl: {durability: [")
    assert faulty(written(tmp_path, groups)) == {"shop-2"}


def deny(monkeypatch: pytest.MonkeyPatch, method: str, file: Path) -> None:
    """Root may read everything, so a file's mode would not do."""
    allowed = getattr(Path, method)

    def guarded(path: Path, *arguments: Any, **options: Any) -> Any:
        if path == file:
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), str(path))
        return allowed(path, *arguments, **options)

    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text("a: 1")
    monkeypatch.setattr(Path, method, guarded)


@pytest.mark.parametrize("method", ["open", "stat"])  # stat: a directory without x, or a link into one
@pytest.mark.parametrize(
    ("owner", "stopped"),
    [("group_vars/web", set()), ("group_vars/stock", {"stock"}), ("host_vars/stock-db1", {"stock"})],
)
def test_a_denied_file_concerns_the_clusters_that_use_it(
    tmp_path: Path, groups: Groups, monkeypatch: pytest.MonkeyPatch, method: str, owner: str, stopped: set[str]
) -> None:
    deny(monkeypatch, method, tmp_path / owner / "vault.yml")
    assert faulty(written(tmp_path, groups | {"web": {"hosts": "web1"}})) == stopped


def test_a_denied_source_stops_all_clusters_unless_it_is_a_dump(
    tmp_path: Path, groups: Groups, monkeypatch: pytest.MonkeyPatch
) -> None:
    deny(monkeypatch, "open", tmp_path / "dump.sql")
    assert faulty(written(tmp_path, groups).parent) == set()
    deny(monkeypatch, "open", tmp_path / "hosts.prod")
    with pytest.raises(UsageError, match=r"hosts\.prod"):
        load_with_faults(tmp_path)


def test_a_faulty_group_concerns_the_clusters_that_get_its_variables(tmp_path: Path, groups: Groups) -> None:
    groups["rack"] = {"hosts": {"billing-db1": {}, "stock-db2": {}}, "vars": 5}
    assert faulty(written(tmp_path, groups)) == {"billing", "stock"}


def test_an_unreadable_list_of_hosts_concerns_the_clusters_that_it_names(tmp_path: Path, groups: Groups) -> None:
    groups["rack"] = {"hosts": ["billing-db1"], "vars": {"raftctl_zone": "a"}}
    groups["row"] = {"hosts": {"stock-db[3:1]": {}, "shop-[2:1]-web": {}}}
    groups["hall"] = {"children": ["shop-1"]}
    assert faulty(written(tmp_path, groups)) == {"billing", "stock", "shop-1"}


def test_a_cluster_in_an_unreadable_list_of_children_does_not_vanish(tmp_path: Path, groups: Groups) -> None:
    groups["hall"] = {"children": [{"stock": {"hosts": groups.pop("stock")["hosts"]}}]}
    (tmp_path / "group_vars").mkdir()
    (tmp_path / "group_vars/stock.yml").write_text("raftctl: {}")
    assert faulty(written(tmp_path, groups)) == {"stock"}


def test_a_cycle_concerns_the_clusters_in_it_and_below_it(tmp_path: Path, groups: Groups) -> None:
    groups |= {"a": {"children": {"b": None}}, "b": {"children": {"a": None, "stock": None}}}
    groups["billing"]["children"] = {"billing": None}
    assert faulty(written(tmp_path, groups)) == {"billing", "stock"}


def test_a_directory_concerns_every_cluster_that_has_one_below_it(tmp_path: Path, groups: Groups) -> None:
    for number, (name, directory) in enumerate(zip(NAMES, ("/w/1", "/w/2", "/other", "/w"), strict=True)):
        ports = {"raftctl_raft_port": 9000 + number, "raftctl_api_port": 9100 + number}
        groups[name]["hosts"][f"{name}-db3"] = {"ansible_host": "w", "raftctl_role": "witness", **ports}
        groups[name]["hosts"][f"{name}-db3"]["raftctl_dir"] = directory
    assert faulty(written(tmp_path, groups)) == {"shop-1", "shop-2", "stock"}


def test_a_clash_concerns_the_clusters_that_clash(tmp_path: Path, groups: Groups) -> None:
    for name in ("shop-1", "stock"):
        groups[name]["vars"]["raftctl"] = {"vip": {"address": "192.0.2.50/24"}}
    assert faulty(written(tmp_path, groups)) == {"shop-1", "stock"}
    groups["billing"]["vars"]["raftctl"] = {"durability": 7}
    assert faulty(written(tmp_path, groups)) == {"shop-1", "stock", "billing"}


def test_three_clusters_can_clash(tmp_path: Path, groups: Groups) -> None:
    for name in NAMES[1:]:
        groups[name]["hosts"]["everybodys"] = {}
    assert faulty(written(tmp_path, groups)) == set(NAMES[1:])


def test_a_misspelled_raftctl_is_listed_but_keeps_nobody_from_the_only_cluster(tmp_path: Path, groups: Groups) -> None:
    for name in NAMES[1:]:
        groups[name]["vars"] = {"raftclt": {}}
    path = written(tmp_path, groups)
    assert faulty(path) == set(NAMES[1:])
    assert load_with_faults(path).cluster().name == load_inventory(path).cluster().name == "shop-1"


@pytest.mark.parametrize(
    ("patterns", "names"),
    [
        ("stock", ["stock"]),
        ("shop-*", ["shop-1", "shop-2"]),
        ("stock, shop-[21],", ["stock", "shop-1", "shop-2"]),
        ("billing,*", ["billing", "shop-1", "shop-2", "stock"]),
    ],
)
def test_patterns_select_in_their_order(tmp_path: Path, groups: Groups, patterns: str, names: list[str]) -> None:
    assert [one.name for one in load_inventory(written(tmp_path, groups)).matching(patterns)] == names


@pytest.mark.parametrize("patterns", ["shop", "stock,biling", "stock,x*", ",", "SHOP-*"])
def test_each_pattern_must_match(tmp_path: Path, groups: Groups, patterns: str) -> None:
    with pytest.raises(UsageError, match="has no cluster"):
        load_inventory(written(tmp_path, groups)).matching(patterns)


def test_both_parsers_read_the_same(monkeypatch: pytest.MonkeyPatch) -> None:
    example = (Path(__file__).parents[3] / "inventory.example.yaml").read_bytes()
    tricky = "ä: &a {at: 14:30, day: 2026-01-01}\nb: {<<: *a, at: !unsafe '{{ x }}'}".encode()
    quick = [yaml_file.parse_yaml(data, name="") for data in (example, tricky)]
    monkeypatch.setattr(yaml, "__with_libyaml__", False)
    assert quick == [yaml_file.parse_yaml(data, name="") for data in (example, tricky)]
