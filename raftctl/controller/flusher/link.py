"""What a controller's actions need of its flusher. Calls block, and raise HostError or MySQLError."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from raftctl import presence
from raftctl.controller.flusher.protocol import Answer, FlusherFiles, Place, Question, ask
from raftctl.errors import HostError, MySQLError
from raftctl.hosts.services import ServiceManager, Unit
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.replication import relay_log
from raftctl.mysql.replication.flusher_address import address_for
from raftctl.mysql.replication.replica import flusher_in_use

HANG_UP_SECONDS: Final = 0.5  # a failover waits for this
CALL_SECONDS: Final = 5.0


def place_of(datadir: str | Path, index: str, owner: int) -> Place:
    return Place(str(Path(datadir)), str(Path(datadir, index)), owner)


class FlusherLink:
    def __init__(self, directory: Path, services: ServiceManager) -> None:
        self.files = FlusherFiles(directory)
        self._services = services

    def address_for(self, host: str, port: int) -> str:
        return address_for(str(self.files.directory), host, port)

    def unfreeze(self) -> None:
        """Kill a frozen flusher: STOP REPLICA cannot interrupt a receiver that waits for its greeting."""
        self._ask_or_kill(Question.STATUS)

    def hang_up(self) -> bool:
        """Return when the flusher has no connection to a source. Return False if one of its syncs has failed.

        A frozen one's socket would go on confirming the source's bytes, and so keep the failsafe alive (rule R14)."""
        answer = self._ask_or_kill(Question.HANG_UP)
        return not (answer.has_failed if answer else presence.exists(self.files.failed))

    def _ask_or_kill(self, question: Question) -> Answer | None:
        try:
            return ask(self.files, question, timeout=HANG_UP_SECONDS)
        except OSError:
            self._services.kill(Unit.FLUSHER, timeout=CALL_SECONDS)
            return None

    def require_in_use(self, conn: Connection) -> None:
        """Raise unless the channel goes through this flusher, and that syncs this mysqld's relay log."""
        address, source = flusher_in_use(conn) or ("", ("", 0))
        if address != self.address_for(*source):
            raise MySQLError("replication does not go through this host's flusher")
        logs = relay_log.locate(conn)
        try:
            answer = ask(self.files, Question.STATUS, timeout=CALL_SECONDS)
        except OSError as error:
            raise HostError(f"the flusher does not answer: {error}") from None
        if (
            logs.owner is None
            or not answer
            or not answer.is_ready_for(place_of(logs.datadir, logs.index, logs.owner), source)
        ):
            raise HostError("the flusher is not ready")
