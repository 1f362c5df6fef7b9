"""Checks of clocks and disks."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftctl.bootstrap.checks import host_facts as measuring
from raftctl.bootstrap.checks.finding import Finding, Severity
from raftctl.bootstrap.checks.host_facts import ClockOffset, FreeSpace, HostFacts, Measures, measure
from raftctl.bootstrap.checks.preflight import check_failsafe, check_hosts
from raftctl.hosts.local import LocalHost
from raftctl.sizes import size_text
from tests.support.builders.bootstrap_builders import a_mysql_facts, configuration

MIB, GIB = 1 << 20, 1 << 30
DATADIR = "/var/lib/mysql/"


def clocks(**ahead: float) -> dict[str, Finding]:
    """Return the findings for clocks that are `ahead` seconds of this machine's, measured with ±0.25 s."""
    facts = {
        name: HostFacts(name=name, measures=Measures(ClockOffset(seconds - 0.25, seconds + 0.25), ()))
        for name, seconds in ahead.items()
    }
    return {finding.host: finding for finding in check_hosts(facts)}


def disk(*, free: int, total: int = 100 * GIB, is_new: bool = True) -> Finding:
    room = FreeSpace("/var/lib/raftctl", free, total)
    config = None if is_new else configuration()
    found = HostFacts(name="db1", config=config, measures=Measures(ClockOffset(0, 0), (room,)))
    (finding,) = [finding for finding in check_hosts({"db1": found}) if finding.check == "disk"]
    return finding


def test_clocks_that_agree_pass() -> None:
    found = clocks(db1=0.0, db2=0.1, db3=-0.2)
    assert {finding.severity for finding in found.values()} == {Severity.PASS}
    assert found["db1"].what == "at most 0.5 s from the other hosts' clocks"


@pytest.mark.parametrize(("seconds", "what"), [(5.0, "4.5 s ahead"), (-5.0, "4.5 s behind")])
def test_only_the_wrong_clock_is_reported(seconds: float, what: str) -> None:
    found = clocks(db1=0.0, db2=seconds, db3=0.0)
    assert [name for name, finding in found.items() if finding.severity is Severity.WARN] == ["db2"]
    assert what in found["db2"].what
    assert found["db2"].fix


def test_a_slow_answer_does_not_mean_a_wrong_clock() -> None:
    facts = {
        "db1": HostFacts(name="db1", measures=Measures(ClockOffset(-9.0, 0.1), ())),
        "db2": HostFacts(name="db2", measures=Measures(ClockOffset(-0.1, 0.1), ())),
    }
    assert {finding.severity for finding in check_hosts(facts)} == {Severity.PASS}


def test_a_clock_fails_if_new_certificates_are_not_valid_there() -> None:
    found = clocks(db1=0.0, db2=-13 * 3600.0, db3=0.0)
    assert found["db2"].severity is Severity.FAIL
    assert "13 hours behind" in found["db2"].what


@pytest.mark.parametrize(
    ("free", "is_new", "severity"),
    [
        (50 * GIB, True, Severity.PASS),
        (4 * GIB, True, Severity.WARN),  # less than 5 % of 100 GiB
        (63 * MIB, True, Severity.FAIL),
        (63 * MIB, False, Severity.WARN),  # bootstrap must be able to repair a running member
    ],
)
def test_free_space(free: int, is_new: bool, severity: Severity) -> None:
    assert disk(free=free, is_new=is_new).severity is severity


def test_an_empty_server_needs_space_for_the_copy() -> None:
    def server(name: str, *, free: int, unused: bool, data: int) -> HostFacts:
        mysql = a_mysql_facts(unused=unused, data_bytes=data)
        mysql.variables["datadir"] = DATADIR
        return HostFacts(
            name=name, mysql=mysql, measures=Measures(ClockOffset(0, 0), (FreeSpace(DATADIR, free, 100 * GIB),))
        )

    donor = server("db1", free=10 * GIB, unused=False, data=60 * GIB)
    small = server("db2", free=20 * GIB, unused=True, data=MIB)
    large = server("db3", free=70 * GIB, unused=True, data=MIB)
    failed = [f for f in check_hosts({"db1": donor, "db2": small, "db3": large}) if f.severity is Severity.FAIL]
    assert [(f.host, f.what) for f in failed] == [("db2", "20.0 GiB are free, but a copy of db1's data needs 60.0 GiB")]


def test_a_failed_measurement_is_a_warning() -> None:
    (finding,) = check_hosts({"db1": HostFacts(name="db1", measures_error="cannot run python3")})
    assert (finding.severity, finding.what) == (Severity.WARN, "cannot run python3")


def test_a_kernel_without_tcp_diag_is_a_warning(monkeypatch: pytest.MonkeyPatch) -> None:
    def findings() -> list[tuple[str, Severity]]:
        found = HostFacts(name="db1", measures=measure(LocalHost("db1"), []))
        return [(finding.check, finding.severity) for finding in check_failsafe(found)]

    assert findings() == []
    # The kernel answers for a protocol that does not exist as it does for TCP without its module.
    monkeypatch.setattr(measuring, "_MEASURE", measuring._MEASURE.replace("socket.IPPROTO_TCP", "253"))
    assert findings() == [("kernel", Severity.WARN)]


def test_space_is_measured_even_for_a_missing_directory(tmp_path: Path) -> None:
    found = measure(LocalHost("db1"), [f"{tmp_path}/a/b", str(tmp_path)])
    assert found.clock.least <= 0 <= found.clock.most
    assert [space.path for space in found.spaces] == [f"{tmp_path}/a/b", str(tmp_path)]
    assert all(0 < space.free_bytes <= space.total_bytes for space in found.spaces)


@pytest.mark.parametrize(
    ("count", "text"), [(9, "9 B"), (1536, "1.5 KiB"), (20 * GIB, "20.0 GiB"), (3 << 40, "3.0 TiB")]
)
def test_sizes(count: int, text: str) -> None:
    assert size_text(count) == text
