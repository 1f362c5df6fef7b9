"""A real power cut keeps what the flusher has synced through its own descriptor, and nothing that came after it."""

from __future__ import annotations

from pathlib import Path

import pytest

from raftctl.controller.flusher.relay_tail import RelayTail
from raftctl.durable_file import write_durably
from tests.support.builders.flushed_log import RelayFiles
from tests.support.faults.disk import can_be_had, mounted
from tests.support.faults.power import unavailable

EVENT_BYTES = 5000  # each ends within a block


@pytest.mark.parametrize("rotates", [False, True], ids=["one-file", "new-file"])
def test_a_power_cut_keeps_exactly_what_was_synced(tmp_path: Path, rotates: bool) -> None:
    """Other files are synced all the time, as by mysqld and the controller. That must not save the relay log."""
    if unavailable() or not can_be_had():
        pytest.skip(unavailable() or "no file system on a loop device can be mounted here")
    with mounted(tmp_path, size=32 << 20) as disk:
        files = RelayFiles(tmp_path)
        tail = RelayTail(files.place, on_loss=lambda: None)
        for event in (b"a", b"b", b"c"):
            if rotates and event == b"b":
                files.rotate()
            files.append(event * EVENT_BYTES)
            tail.sync()
        tail.close()
        synced = files.contents()
        files.append(b"d" * EVENT_BYTES)
        write_durably(tmp_path / "other", b"commits the journal", mode=0o600)
        disk.cut_power()
        disk.unplug()
        disk.plug_in()
        assert {name: content.rstrip(b"\0") for name, content in files.contents().items()} == synced
