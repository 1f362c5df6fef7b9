"""The findings about sources as 1.4.0 and 1.5.0 kept them: in two files on each member, and in its reports.

The log takes findings only once the cluster version has risen. Until then a member may be given 1.5.0 again, or a peer
with 1.5.0 may become the primary, and that release looks nowhere else. So a controller keeps the files current, and
exchanges the histories in its reports. After the rise, it proposes what the state lacks, and then removes the files.

The controller stands on this module, so it imports only lower layers."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from raftctl.cluster.source_findings import Compared, SourceFindings, Stamp
from raftctl.cluster.state import ClusterState
from raftctl.member_files.state_file import StateFile
from raftctl.migrations.log.edge import has_risen

logger = logging.getLogger(__name__)


class _History(msgspec.Struct, frozen=True):
    changed: str = ""
    copied: Stamp | None = None


class _Histories(msgspec.Struct, frozen=True):
    by_channel: dict[str, _History] = {}


class _Compared(msgspec.Struct, frozen=True):
    serial: int = 0
    differing: tuple[str, ...] = ()
    unproven: tuple[str, ...] | None = None


class _Comparisons(msgspec.Struct, frozen=True):
    by_channel: dict[str, _Compared] = {}


_HISTORIES: Final = StateFile("source-histories.json", _Histories)
_COMPARISONS: Final = StateFile("source-comparisons.json", _Comparisons)


class SourceFiles:
    """The two files in a controller's `directory`. All calls block, and are for one thread at a time."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._histories = _HISTORIES.load(directory)  # None: there is no file
        self._comparisons = _COMPARISONS.load(directory)

    @property
    def exist(self) -> bool:
        return self._histories is not None or self._comparisons is not None

    def findings(self) -> dict[str, SourceFindings]:
        """Return what the files hold, by channel."""
        found = _as_findings((self._histories or _Histories()).by_channel)
        for channel, one in (self._comparisons or _Comparisons()).by_channel.items():
            compared = SourceFindings(compared=Compared(one.serial, one.differing, one.unproven))
            found[channel] = found.get(channel, SourceFindings()).merged(compared)
        return found

    def keep(self, state: ClusterState, uncommitted: Mapping[str, SourceFindings]) -> bool:
        """`uncommitted`: all that the member knows and `state` lacks. Return whether the files now hold that."""
        if not uncommitted and has_risen(state):
            self._remove()
        if has_risen(state):
            return False
        histories, comparisons = _Histories(_as_histories(uncommitted)), _Comparisons(_as_comparisons(uncommitted))
        if histories != (self._histories or _Histories()) and _HISTORIES.try_save(self._directory, histories):
            self._histories = histories
        if comparisons != (self._comparisons or _Comparisons()) and _COMPARISONS.try_save(self._directory, comparisons):
            self._comparisons = comparisons
        return (histories, comparisons) == (self._histories or _Histories(), self._comparisons or _Comparisons())

    def _remove(self) -> None:
        """A file that could not be read stays, for the next start."""
        try:
            if self._histories is not None:
                _HISTORIES.remove(self._directory)
            if self._comparisons is not None:
                _COMPARISONS.remove(self._directory)
        except OSError as error:
            logger.warning("cannot remove the files with the findings about sources: %s", error)
        self._histories = self._comparisons = None


def for_peers(state: ClusterState, uncommitted: Mapping[str, SourceFindings]) -> dict[str, SourceFindings]:
    """Return `MemberReport.source_histories`. That field goes with this module."""
    return {} if has_risen(state) else _as_findings(_as_histories(uncommitted))


def _as_findings(histories: Mapping[str, _History]) -> dict[str, SourceFindings]:
    return {channel: SourceFindings(one.changed, one.copied) for channel, one in histories.items()}


def _as_histories(found: Mapping[str, SourceFindings]) -> dict[str, _History]:
    return {channel: _History(one.changed, one.copied) for channel, one in found.items() if one.changed or one.copied}


def _as_comparisons(found: Mapping[str, SourceFindings]) -> dict[str, _Compared]:
    compared = {channel: one.compared for channel, one in found.items() if one.compared.serial}
    return {channel: _Compared(one.serial, one.differing, one.unproven) for channel, one in compared.items()}
