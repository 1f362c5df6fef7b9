"""The issues of what raftctl depends on: one machine for each member, its own disk, names and mysqld's certificate."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from raftctl.advice import Advice, Verbatim
from raftctl.reports.facts import MemberFacts
from raftctl.status.model import Issue, IssueCode

MYSQLD_CERTIFICATE_DAYS: Final = 30.0  # automatic renewals of short certificates are due by then


def dependency_issues(facts: Mapping[str, MemberFacts]) -> Iterator[Issue]:
    yield from _copies(facts)
    yield from _name_service(facts)
    for name, told in sorted(facts.items()):
        is_told = told.report.mysql is not None and bool(told.report.mysql.disk_full)
        if told.own_disk and not is_told:
            yield Issue(IssueCode.DISK_FULL, name, f"the controller cannot write in {told.own_disk}")
        if (days := told.mysqld_days_left) is not None and 0 < days <= MYSQLD_CERTIFICATE_DAYS:
            text = Advice(
                f"mysqld's certificate expires in {days:.0f} days. Renew it, and run ",
                Verbatim("ALTER INSTANCE RELOAD TLS"),
            )
            yield Issue(IssueCode.MYSQLD_CERTIFICATE, name, text)


def _copies(facts: Mapping[str, MemberFacts]) -> Iterator[Issue]:
    for name in sorted({name for told in facts.values() for name in told.copies}):
        hosts = ", ".join(sorted({host for told in facts.values() for host in told.copies.get(name, ())}))
        text = f"a machine at {hosts} calls in its name, but is not the one at its address, and is refused"
        yield Issue(IssueCode.DUPLICATE_MEMBER, name, text)


def _name_service(facts: Mapping[str, MemberFacts]) -> Iterator[Issue]:
    """A name server fails for all hosts at once, so this is one issue."""
    if not (members := [name for name, told in sorted(facts.items()) if told.name_troubles]):
        return
    troubles = {host: why for name in members for host, why in facts[name].name_troubles.items()}
    host, *others = sorted(troubles)
    more = f" and {len(others)} more" if others else ""
    text = f"on {', '.join(members)}, the name service fails for {host} ({troubles[host]}){more}"
    yield Issue(IssueCode.NAME_SERVICE, members[0] if len(members) == 1 else None, text)
