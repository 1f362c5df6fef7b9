"""Whatever the order of the primaries' reads and writes, a record never goes back, and ends at the latest one."""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Callable

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from raftctl.publish.base import Found, TakenError, WrongRecordError, keep
from raftctl.reports.publishing import Primary, Stamp


def at(incarnation: int, epoch: int, cluster_id: str = "ours", branch: str = "") -> Stamp:
    return Stamp("orders", cluster_id, incarnation, branch, epoch)


def place(stamp: Stamp) -> Primary:
    return Primary(str(stamp), "192.0.2.1", 3306)


@dataclasses.dataclass
class Server:
    """`meanwhile` runs between a read and its write. `ignores`: it accepts a write, and changes nothing."""

    stamps: list[Stamp | None] = dataclasses.field(default_factory=lambda: [None])
    meanwhile: Callable[[], None] = lambda: None
    ignores: bool = False

    def read(self) -> Found[None]:
        return Found(self.stamps[-1], str(self.stamps[-1]), None)

    def is_right(self, found: Found[None], primary: Primary) -> bool:
        return found.leads_to == primary.host

    def write(self, found: Found[None], stamp: Stamp, _: Primary) -> bool:
        self.meanwhile()
        if is_current := found.stamp == self.stamps[-1]:
            self.stamps += [] if self.ignores else [stamp]
        return is_current


@given(st.lists(st.tuples(st.integers(1, 3), st.integers(1, 9)), min_size=1, max_size=8))
@example([(1, 9), (2, 1)])
def test_writers_that_freeze_for_each_other(positions: list[tuple[int, int]]) -> None:
    waiting, server = [at(*position) for position in positions], Server()

    def next_writer() -> None:
        if waiting:
            with contextlib.suppress(TakenError):
                keep(server, stamp := waiting.pop(), place(stamp))

    server.meanwhile = next_writer
    while waiting:
        next_writer()
    written = [(stamp.incarnation, stamp.epoch) for stamp in server.stamps[1:]]
    assert (written, written[-1]) == (sorted(written), max(positions))


@pytest.mark.parametrize("theirs", [at(1, 1, "another"), at(2, 1, branch="rival")])
def test_the_record_of_another_cluster_or_a_rival_stays(theirs: Stamp) -> None:
    server, own = Server([theirs]), at(2, 5, branch="ours")
    with pytest.raises(TakenError):
        keep(server, own, place(own))
    assert server.stamps == [theirs]


def test_only_a_read_proves_a_write() -> None:
    with pytest.raises(WrongRecordError):
        keep(Server(ignores=True), at(1, 1), place(at(1, 1)))


def test_a_stamp_keeps_its_form() -> None:
    text = "raftctl cluster=orders id=ours incarnation=2 branch=b1 epoch=7"
    assert str(at(2, 7, branch="b1")) == text
    assert [Stamp.parse(one) for one in (text, f"{text} later=1", text[:-2])] == [*[at(2, 7, branch="b1")] * 2, None]
