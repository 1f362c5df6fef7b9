"""The benchmark's results: their tables, their plots, and the page that shows them."""

from __future__ import annotations

import platform
import shutil
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from tests.bench import machine, names, page, plots, tables
from tests.bench.__main__ import main
from tests.bench.clusters import START
from tests.bench.parts import PARTS
from tests.bench.results import Cell, Run, load, save

CELL = Cell("oltp_write_only", "slow", 16)
KILLED = Run("a laptop", "a test", {"killed": {names.RAFTCTL: [0.2, 0.4, 0.3], names.SCRIPT: [0.25]}})


def throughput(*more: str) -> Run:
    run = Run("a server", "a test")
    run.add(names.PLAIN, {CELL.key("tps"): [300, 400, 900], CELL.key("p99"): [50], CELL.key("lag"): [7]})
    for system in (names.RAFTCTL, *more):
        run.add(system, {CELL.key("tps"): [100, 380, 890], CELL.key("p99"): [55], CELL.key("lag"): [9]})
        run.settings[system] = {"sync_relay_log": "0"}
    return run


def cells_of(table: str, row: int = 0) -> list[str]:
    return [cell.strip() for cell in table.splitlines()[2 + row].split("|")[1:-1]]


def bars(svg: str) -> int:
    return len(ET.fromstring(svg).findall("{*}rect")) - 1  # without the background


def test_a_table_has_medians_and_the_range() -> None:
    table = tables.by_system([KILLED], columns={"killed": "s"})
    assert cells_of(table) == [names.RAFTCTL, "**0.30** (0.20 to 0.40)"]
    assert cells_of(table, 1) == [names.SCRIPT, "**0.25**"]


def test_the_tables_have_ratios() -> None:
    assert cells_of(tables.against_plain([throughput()]))[-2:] == ["0.95", "1.10"]
    assert [cells_of(tables.modes([KILLED]), row)[-1] for row in (0, 1)] == ["1.20", ""]
    aged = Run("", "", {"killed": {names.RAFTCTL: [0.1], names.MEDIUM: [0.2], names.LARGE: [0.5]}})
    assert cells_of(tables.aged([aged]))[-2:] == ["2.00", "5.00"]


def test_the_plots_have_one_bar_for_each_median() -> None:
    everybody = Run("", "", {"killed": {name: [0.1] for name in names.ALL}})
    assert bars(plots.outages([everybody], {"killed": "killed"})) == len(names.ALL)
    assert bars(plots.throughput(throughput())) == 2 + 2  # and the legend


def test_every_system_can_start_and_every_part_is_shown() -> None:
    assert set(START) == set(names.ALL) == {name for part in PARTS.values() for name in part.systems}
    assert PARTS.keys() <= {part for block in page.BLOCKS.values() for part in block.parts}
    text = (page.DOCS / page.PAGE).read_text()
    assert [name for name in page.BLOCKS if f"<!-- {name} -->" not in text] == []


def test_the_page_and_its_plots_show_the_stored_samples() -> None:
    wanted = page.generated((page.DOCS / page.PAGE).read_text(), load(page.DOCS / page.SAMPLES))
    assert {name: (page.DOCS / name).read_text() for name in wanted} == wanted


def test_a_run_replaces_only_its_part_and_leaves_candidates_out(tmp_path: Path) -> None:
    for name in (page.PAGE, page.SAMPLES):
        shutil.copy(page.DOCS / name, tmp_path)
    before = load(tmp_path / page.SAMPLES)
    page.publish({"throughput": throughput("replica_parallel_workers=3")}, tmp_path)
    after, text = load(tmp_path / page.SAMPLES), (tmp_path / page.PAGE).read_text()
    assert after == before | {"throughput": throughput()}
    assert "a server" in page.block("against-plain", after)
    assert page.block("against-plain", after) in text
    assert page.block("faults", before) in text
    assert bars((tmp_path / "throughput.svg").read_text()) == 4


def test_samples_of_two_machines_are_not_mixed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "bench.json"
    save(path, {"modes": KILLED})
    monkeypatch.setattr("tests.bench.__main__._machine", lambda: "a server")
    monkeypatch.setattr("tests.bench.parts.START", {})  # nothing starts even if the check is missing
    with pytest.raises(SystemExit, match="another machine"):
        main(["--json", str(path), "--part", "modes", "--add"])
    assert load(path) == {"modes": KILLED}


def test_stored_results_are_shown_without_a_run(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    save(tmp_path / "bench.json", {"modes": KILLED, "throughput": throughput()})
    main(["--json", str(tmp_path / "bench.json"), "--rounds", "0", "--part", "modes"])
    assert capsys.readouterr().out.strip() == page.report({"modes": KILLED}).strip() != ""


@pytest.mark.parametrize(
    "arguments",
    [["--clients", "0"], ["--seconds", "x"], ["--candidate", "workers"], ["--part", "idle", "--system", names.PLAIN]],
    ids=" ".join,
)
def test_bad_options_are_refused(arguments: list[str], tmp_path: Path) -> None:
    with pytest.raises(SystemExit) as ended:
        main(["--json", str(tmp_path / "bench.json"), "--rounds", "0", *arguments])
    assert ended.value.code == 2


def test_the_machine_is_named_with_cpu_disk_and_kernel() -> None:
    assert machine.cpu("model name\t: Chip 9\nflags\t: fpu hypervisor\n", cores=2) == "Chip 9, 2 virtual cores"
    assert machine.cpu("CPU part\t: 0xd0c\n", cores=4) == f"{platform.machine()}, 4 cores"
    assert machine.disk(Path("/proc")) == "proc on proc"
    assert platform.release() in machine.describe()


def test_throughput_is_compared_within_a_round() -> None:
    run = throughput()
    run.samples["drifting"] = {"one": [100.0, 50.0, 50.0], "other": [100.0, 100.0, 50.0]}
    assert (run.ratio("drifting", "one", "other"), run.paired_ratio("drifting", "one", "other")) == (0.5, 1.0)
