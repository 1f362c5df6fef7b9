"""The benchmark's results: their tables, their plots, and the page that shows them."""

from __future__ import annotations

import platform
import re
import shutil
from functools import partial
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from tests.bench import machine, manual_tables, names, page, plots, tables
from tests.bench.__main__ import main
from tests.bench.clusters import START
from tests.bench.parts import PARTS
from tests.bench.results import Cell, Results, Run, load, save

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
    assert cells_of(tables.ratios([throughput()]))[-2:] == ["0.95", "1.10"]
    flusher = Run("", "", {"killed": {names.RAFTCTL: [0.3], names.WITHOUT_FLUSHER: [0.25]}})
    flusher.add(names.RAFTCTL, {"catch-up flusher": [3], "catch-up direct": [2]})
    assert [cells_of(tables.flusher([flusher]), row)[-1] for row in range(4)] == ["1.20", "", "", "1.50"]
    aged = Run("", "", {"killed": {names.RAFTCTL: [0.1], names.MEDIUM: [0.2], names.LARGE: [0.5]}})
    assert cells_of(tables.aged([aged]))[-2:] == ["2.00", "5.00"]


def test_the_plots_have_one_bar_for_each_median() -> None:
    everybody = Run("", "", {"killed": {name: [0.1] for name in names.ALL}})
    assert bars(plots.outages([everybody], {"killed": "killed"})) == len(names.ALL)
    assert bars(plots.throughput(throughput())) == 2 + 2  # and the legend


def test_every_system_can_start_and_every_part_is_shown() -> None:
    assert set(START) == set(names.ALL) == {name for part in PARTS.values() for name in part.systems}
    assert PARTS.keys() <= {part for block in page.BLOCKS.values() for part in block.parts}
    text = (page.ROOT / page.PAGE).read_text()
    shown = {part for name, block in page.IN_MANUAL.items() if f"<!-- {name} -->" in text for part in block.parts}
    assert {*page.PUBLISHED, *page.APART} <= shown


def test_the_tables_of_the_manual_fit_a_screen() -> None:
    found = [table.splitlines() for table in re.findall(r"(?m)(?:^\|.*\n)+", (page.ROOT / page.PAGE).read_text())]
    assert max(lines[0].count("|") - 1 for lines in found) <= 5
    assert max(map(len, found)) <= 15


def test_a_column_is_removed_from_each_table_that_has_it() -> None:
    wide, narrow = tables.markdown(["", "target", "b"], [["1", "2", ""]]), tables.markdown(["", "b"], [["1", ""]])
    assert tables.without(f"{wide}\n\n{narrow}", "target") == f"{narrow}\n\n{narrow}"


def test_the_pages_and_plots_show_the_stored_samples() -> None:
    wanted = page.generated(load(page.ROOT / page.SAMPLES))
    assert {name: (page.ROOT / name).read_text() for name in wanted} == wanted


def test_the_stored_samples_are_from_one_run() -> None:
    """To renew them: `make bench ROUNDS=2 ARGS=--docs`."""
    sources = page.sources(load(page.ROOT / page.SAMPLES))
    assert len(sources) == 1


@pytest.fixture
def project(tmp_path: Path) -> Path:
    for name in page.PAGES:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(page.ROOT / name, tmp_path / name)
    return tmp_path


def one_run() -> Results:
    return {part: Run("a server", "a test", run.samples) for part, run in load(page.ROOT / page.SAMPLES).items()}


def test_a_run_for_the_docs_rewrites_every_page(project: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    canned = one_run()
    canned["killed"].samples["killed"][names.RAFTCTL] = [4321]

    def measure(runs, systems, *_):
        for part in runs:
            for system in systems[part]:
                yield part, system, {key: canned[part].of(key, system) for key in canned[part].samples}

    monkeypatch.setattr("tests.bench.parts.measure", measure)
    monkeypatch.setattr("tests.bench.__main__._machine", lambda: "a server")
    monkeypatch.setattr("tests.bench.__main__._require_machine", lambda *_, **__: None)
    monkeypatch.setattr(page, "publish", partial(page.publish, root=project))
    main(["--docs", "--json", str(project / "bench.json")])
    assert all("4321" in (project / name).read_text() for name in page.PAGES)
    assert (project / page.PAGE).read_text().count("a server") == 1


def backups() -> Run:
    figures = {"tps on": 4321, "tps off": 8642, "killed hanging": 0.2, "killed off": 0.1, "plan": 1}
    figures |= {"base 10": 30, "base_by_hand 10": 20, "base 2": 5, "base_raftctl_mb 10": 55, "base_raftctl_mb 2": 50}
    return Run("a laptop", "a test", {key: {names.RAFTCTL: [value]} for key, value in figures.items()})


def test_each_figure_of_backups_is_divided_by_its_own_yardstick() -> None:
    table = tables.backups([backups()])
    assert [cells_of(table, row)[3] for row in range(6)] == ["0.50", "2.00", "", "1.50", "1.10", ""]


def test_backups_and_the_other_parts_are_published_apart(project: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    page.publish(one_run(), project)
    with pytest.raises(SystemExit):
        page.publish_apart("backups", {"backups": KILLED}, project)
    save(project / "bench.json", {"backups": backups()})
    monkeypatch.setattr(page, "publish_apart", partial(page.publish_apart, root=project))
    main(["--docs", "--part", "backups", "--rounds", "0", "--json", str(project / "bench.json")])
    text = (project / page.PAGE).read_text()
    assert "4321" in text
    page.publish(one_run(), project)
    assert (project / page.PAGE).read_text() == text


def zones() -> Run:
    run = Run("a laptop", "a test")
    run.add(names.PLAIN_ZONED, {"zone_trip": [2.1], "commit": [4]})
    run.add(names.ZONED, {"commit": [5], "host_lost": [2], "zone_lost": [3], "leader_lost": [4]})
    run.add(names.WITH_REGION, {"commit": [6], "host_lost": [1], "leader_ms 3": [2], "leader_ms 30": [8]})
    return run


def test_each_figure_of_zones_is_divided_by_its_own_yardstick() -> None:
    table = tables.zones([zones()])
    assert [cells_of(table, row)[3] for row in range(7)] == ["", "1.25", "1.50", "2.00", "1.20", "0.50", "4.00"]


def test_zones_are_published_only_with_all_systems(project: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    page.publish(one_run(), project)
    with pytest.raises(SystemExit):
        page.publish_apart("zones", {"zones": zones().without({names.PLAIN_ZONED})}, project)
    save(project / "bench.json", {"zones": zones()})
    monkeypatch.setattr(page, "publish_apart", partial(page.publish_apart, root=project))
    main(["--docs", "--part", "zones", "--rounds", "0", "--json", str(project / "bench.json")])
    assert manual_tables.zones([zones()]) in (project / page.PAGE).read_text()


def test_other_parts_and_candidates_are_not_published(project: Path) -> None:
    more = one_run() | {"flusher": KILLED}
    more["killed"].add("sync_binlog=0", {"killed": [0.1]})
    page.publish(more, project)
    assert load(project / page.SAMPLES) == one_run()


def test_an_incomplete_or_mixed_run_is_not_published(project: Path) -> None:
    mixed = one_run()
    mixed["idle"].machine = "a laptop"
    for results in (mixed, {}, one_run() | {"killed": KILLED}):
        with pytest.raises(SystemExit):
            page.publish(results, project)
    assert not (project / page.SAMPLES).exists()


def test_samples_of_two_machines_are_not_mixed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = tmp_path / "bench.json"
    save(path, {"flusher": KILLED})
    monkeypatch.setattr("tests.bench.__main__._machine", lambda: "a server")
    monkeypatch.setattr("tests.bench.parts.START", {})  # nothing starts even if the check is missing
    with pytest.raises(SystemExit, match="another machine"):
        main(["--json", str(path), "--part", "flusher", "--add"])
    assert load(path) == {"flusher": KILLED}


def test_stored_results_are_shown_without_a_run(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    save(tmp_path / "bench.json", {"flusher": KILLED, "throughput": throughput()})
    main(["--json", str(tmp_path / "bench.json"), "--rounds", "0", "--part", "flusher"])
    assert capsys.readouterr().out.strip() == page.report({"flusher": KILLED}).strip() != ""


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
