from __future__ import annotations

import platform
from pathlib import Path

import pytest

from tests.bench import machine
from tests.bench.__main__ import SYSTEMS, main
from tests.bench.figures import PAGE, SAMPLES, load, plot, report, save, table

ROOT = Path(__file__).resolve().parents[3]
RESULTS = {"killed": {"ours": [0.2, 0.4, 0.3], "theirs": [21.4]}, "switchover": {"ours": [0.009]}}


def test_table_has_medians_and_the_range() -> None:
    lines = table(RESULTS, ("ours", "theirs")).splitlines()
    assert lines[2].endswith("| **0.30** (0.20 to 0.40) | **21** |")
    assert lines[3].endswith("| **0.0090** |  |")


def test_plot_has_one_bar_for_each_median() -> None:
    assert plot(RESULTS, ("ours", "theirs")).count("<rect") == 3 + 1  # and the background


def test_no_system_is_left_out_of_the_plot() -> None:
    everybody = {"killed": {name: [0.1] for name in SYSTEMS}}
    assert plot(everybody, SYSTEMS).count("<rect") == len(SYSTEMS) + 1


def test_the_page_shows_the_stored_samples_and_their_machine() -> None:
    results, measured_on = load(ROOT / SAMPLES)
    assert report(results, SYSTEMS, measured_on) in (ROOT / PAGE).read_text()


def test_samples_keep_their_machine(tmp_path: Path) -> None:
    save(tmp_path / "bench.json", RESULTS, "a laptop")
    assert load(tmp_path / "bench.json") == (RESULTS, "a laptop")
    assert "a laptop" in report(RESULTS, ("ours",), "a laptop")


def test_samples_of_two_machines_are_not_mixed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "bench.json"
    save(path, RESULTS, "a laptop")
    monkeypatch.setattr("tests.bench.__main__._machine", lambda: "a server")
    # This system takes no part in "idle", so nothing starts even if the check is missing.
    monkeypatch.setattr("sys.argv", ["bench", "--json", str(path), "--part", "idle", "--system", "bare SQL"])
    with pytest.raises(SystemExit) as ended:
        main()
    assert ended.value.code == 2
    assert load(path) == (RESULTS, "a laptop")


def test_the_machine_is_named_with_cpu_disk_and_kernel() -> None:
    assert machine.cpu("model name\t: Chip 9\nflags\t: fpu hypervisor\n", cores=2) == "Chip 9, 2 virtual cores"
    assert machine.cpu("CPU part\t: 0xd0c\n", cores=4) == f"{platform.machine()}, 4 cores"
    assert machine.disk(Path("/proc")) == "proc on proc"
    assert platform.release() in machine.describe()
