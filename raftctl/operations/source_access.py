"""Reach a source that the cluster follows, with the login that the controllers keep."""

from __future__ import annotations

import functools
from typing import Final

from raftctl.checksum.run import log_in_as_dba
from raftctl.client.api import in_parallel
from raftctl.client.cluster import Cluster
from raftctl.client.mysql_login import admin_secret
from raftctl.cluster.codec import from_json, to_json
from raftctl.cluster.request_bodies import ComparedRequest, SourceRecordRequest
from raftctl.cluster.source_findings import Compared, SourceFindings
from raftctl.cluster.state import Member, OutsideSource, SourceLogin
from raftctl.errors import RaftctlError
from raftctl.hosts.reach import reach
from raftctl.mysql.connection.client import Connection
from raftctl.mysql.sources.login import connect_to_source
from raftctl.reports.sources import SourceRecord
from raftctl.secret import Secret
from raftctl.status.model import ClusterStatus

_CALL_SECONDS: Final = 30.0


class SourceAccess:
    """Asks all members that answer: one may know what the log has yet to store. The methods raise RaftctlError."""

    def __init__(self, cluster: Cluster, now: ClusterStatus, source: OutsideSource) -> None:
        self._cluster = cluster
        answering = {row.name for row in now.members if row.mysql and row.raft.state}
        self._members = {name: one for name, one in cluster.in_order(now).items() if name in answering}
        answers, self._errors = self._ask_all("record", SourceRecordRequest(channel=source.channel))
        self._records: list[SourceRecord] = [from_json(answer, SourceRecord) for answer in answers]

    @property
    def findings(self) -> SourceFindings:
        """Without any answer this raises, because silence must not count as "unchanged"."""
        if not self._records:
            text = "no member tells what has been found out about the source"
            raise RaftctlError(text, causes=self._errors, hint="see `raftctl status`")
        found = (SourceFindings(one.changed, compared=one.compared) for one in self._records)
        return functools.reduce(SourceFindings.merged, found)

    @property
    def login(self) -> SourceLogin:
        """With the authorities, which a member's status leaves out."""
        if not self._records:
            raise RaftctlError("no member tells the source's login", causes=self._errors, hint="see `raftctl status`")
        return max((one.login for one in self._records), key=lambda login: bool(login.authorities))

    def keep(self, source: OutsideSource, compared: Compared) -> None:
        answers, errors = self._ask_all("compared", ComparedRequest(channel=source.channel, compared=compared))
        if not answers:
            raise RaftctlError(
                "no member has kept the result of the comparison", causes=errors, hint="see `raftctl status`"
            )

    def source(self, through: str) -> Connection:
        """Log in from that member's host: this machine need not reach the source."""
        if (record := next((one for one in self._records if one.password), None)) is None:
            raise RaftctlError("no member tells the source's login", causes=self._errors, hint="see `raftctl status`")
        host = reach(self._cluster.inventory.host(through))
        return connect_to_source(record.login, Secret(record.password), timeout=_CALL_SECONDS, host=host)

    def member(self, name: str) -> Connection:
        conn = log_in_as_dba(self._cluster, admin_secret(self._cluster.inventory.admin), name)
        conn.timeout = _CALL_SECONDS
        return conn

    def _ask_all(self, what: str, body: object) -> tuple[list[bytes], list[str]]:
        def ask(member: Member) -> bytes | str:
            try:
                return to_json(
                    self._cluster.api.post({member.name: member}, f"/v1/sources/{what}", body, _CALL_SECONDS)
                )
            except RaftctlError as error:
                return str(error)

        found = in_parallel(self._members, ask, _CALL_SECONDS)
        errors = [f"{name}: {one}" for name, one in found.items() if isinstance(one, str)]
        return [one for one in found.values() if isinstance(one, bytes)], errors
