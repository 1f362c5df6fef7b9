"""Real MySQL servers for every test, one cluster at a time, and the logs of a failed one."""

from __future__ import annotations

import collections
import functools
import os
import shutil
import sys
import zlib
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest
from hypothesis import settings

from raftctl.cluster.state import Engine
from raftctl.sandbox import cluster, network
from raftctl.sandbox.distribution import MySQLDistribution
from tests.support import cluster_logs, durations
from tests.support.mysqld import LEAN, MySQLFactory, mysql_distribution, mysqld_maker

settings.register_profile("untimed", deadline=None)  # a busy machine is no reason to fail
settings.load_profile("untimed")

# A chosen port is free until its server listens. So each worker of pytest-xdist chooses among its own ports.
if worker := os.environ.get("PYTEST_XDIST_WORKER"):
    workers = int(os.environ["PYTEST_XDIST_WORKER_COUNT"])
    network._PORTS = network._PORTS[int(worker.removeprefix("gw")) :: workers]

cluster.prepare = functools.partial(cluster.prepare, overrides=LEAN)

os.environ["ANSIBLE_PIPELINING"] = "true"  # half as many commands for each task
os.environ.pop("PYTHONDONTWRITEBYTECODE", None)  # thousands of processes would each compile raftctl
# Sandbox hosts start python3 for each step of a command. A launcher such as pyenv's takes longer than Python itself.
if (_python := Path(shutil.which("python3") or sys.executable)).read_bytes().startswith(b"#!"):
    _places = os.environ["PATH"].split(os.pathsep)
    _places.insert([Path(place) for place in _places].index(_python.parent), f"{sys.base_prefix}/bin")
    os.environ["PATH"] = os.pathsep.join(_places)

FAST_DIRECTORIES = {"unit", "scenarios", "simulation", "compatibility"}
SHARED_CLUSTERS = ("adopted", "shared_group")  # fixtures that serve several modules
GUESSED_SECONDS = {"containers": 90, "chaos": 90, "compatibility": 30, "e2e": 20, "journeys": 20}  # if not known
_FAILED = pytest.StashKey[bool]()
_cluster_fixtures: dict[pytest.FixtureDef[object], pytest.FixtureRequest] = {}


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> Generator[None]:
    """Mark the fast tests. Keep those that may share a cluster in one queue, for one worker.

    The longest queues come first, so that all workers end at about the same time."""
    known = durations.read(durations.KNOWN)
    queues, seconds = {}, {}
    items[:] = filter(_has_its_engine, items)
    items.sort(key=lambda item: [name not in item.fixturenames for name in SHARED_CLUSTERS])
    for item in items:
        directory = item.nodeid.removeprefix("tests/").partition("/")[0]
        if directory in FAST_DIRECTORIES and not item.get_closest_marker("mysql"):
            item.add_marker("fast")
        else:
            queues[item] = _queue_of(item, directory)
            seconds[item] = known.get(item.nodeid, GUESSED_SECONDS.get(directory, 2))
            item.add_marker(pytest.mark.xdist_group(queues[item]))
    yield  # -m and pytest-xdist read the marks
    if worker:
        length = collections.Counter()
        for item in items:
            length[queues.get(item)] += seconds.get(item, 0)
        items.sort(key=lambda item: (-length[queues.get(item)], queues.get(item, "")))


def _has_its_engine(item: pytest.Item) -> bool:
    only = item.get_closest_marker("only_engine")
    return only is None or Engine(only.args[0]) in item.callspec.params.values()


def _queue_of(item: pytest.Item, directory: str) -> str:
    """Name the tests that may share a cluster with this one."""
    name = item.path.stem.removeprefix("test_")
    if directory == "journeys":
        return f"{name}-{item.callspec.id}"
    if item.get_closest_marker("independent"):
        return f"{name}-{zlib.crc32(item.name.encode())}"
    if "either" in item.fixturenames:
        return f"{name}-{item.callspec.params['either']}"
    if "adopted" in item.fixturenames:
        return "adopted"
    return "shared-group" if "shared_group" in item.fixturenames else name


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    cluster_logs.add_logs(report)
    if report.failed:
        item.stash[_FAILED] = True
    return report


class _FixtureWatch:
    """A plugin, because the hooks of a conftest.py are not called for fixtures of the whole session."""

    @pytest.hookimpl(wrapper=True)
    def pytest_fixture_setup(
        self, fixturedef: pytest.FixtureDef[object], request: pytest.FixtureRequest
    ) -> Generator[None, object, object]:
        """Note which fixtures start a cluster."""
        before = cluster_logs.running_clusters()
        value = yield
        if cluster_logs.running_clusters() > before:
            _cluster_fixtures[fixturedef] = request
        return value


def pytest_configure(config: pytest.Config) -> None:
    config.pluginmanager.register(_FixtureWatch())
    if not worker and config.rootpath == durations.PROJECT:
        config.pluginmanager.register(durations.Recorder())


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None]:
    """Remove a shared cluster unless the next test uses it: then each worker runs one cluster at most.

    Remove it after a failure, too: hosts may be off, or data in need of a person."""
    try:
        return (yield)
    finally:
        needed = () if _FAILED in item.stash else getattr(nextitem, "fixturenames", ())
        for definition in [one for one in _cluster_fixtures if one.argname not in needed]:
            definition.finish(_cluster_fixtures.pop(definition))  # type: ignore[arg-type]


@pytest.fixture(scope="session")
def distribution() -> MySQLDistribution:
    """The MySQL server under test."""
    return mysql_distribution()


@pytest.fixture
def mysqld_factory(distribution: MySQLDistribution) -> Iterator[MySQLFactory]:
    """`mysqld_factory(name, **settings)` starts a mysqld that lives as long as the test."""
    with mysqld_maker(distribution) as make:
        yield make


@pytest.fixture(scope="module")
def module_mysqld_factory(distribution: MySQLDistribution) -> Iterator[MySQLFactory]:
    """As `mysqld_factory`, but the servers live as long as the test module: for tests that leave no trace."""
    with mysqld_maker(distribution) as make:
        yield make
