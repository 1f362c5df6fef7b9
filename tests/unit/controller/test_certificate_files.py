"""A controller uses new certificates as soon as their files match each other."""

from __future__ import annotations

import asyncio
import datetime as dt
from pathlib import Path

from raftctl.bootstrap.credentials.cluster_ca import KeyPair, create_authority, issue_node, serials
from raftctl.controller.credentials import Certificates, Contexts
from raftctl.controller.process.tasks import until
from raftctl.member_files.config import ApiConfig
from raftctl.tls import BACKDATED_SECONDS

NOW = dt.datetime.now(dt.UTC)


def write(directory: Path, *, authority: KeyPair, pair: KeyPair) -> ApiConfig:
    for name, data in {"ca": authority.certificate, "crt": pair.certificate, "key": pair.key}.items():
        (directory / name).write_bytes(data)
    return ApiConfig(listen="", ca=str(directory / "ca"), cert=str(directory / "crt"), key=str(directory / "key"))


async def test_new_files_are_used_once_they_match(tmp_path: Path) -> None:
    authority = create_authority("orders", now=NOW)
    first, second = (issue_node(authority, "db1", "192.0.2.1", now=NOW) for _ in range(2))
    certificates = Certificates("db1", write(tmp_path, authority=authority, pair=first))
    assert certificates.facts
    assert certificates.facts.serial == serials(first.certificate)[0]
    assert certificates.facts.authorities == tuple(serials(authority.certificate))
    assert 3640 < certificates.facts.days_left < 3651
    assert 7290 < (certificates.facts.authority_days_left or 0) < 7306
    taken: asyncio.Queue[Contexts] = asyncio.Queue()
    watching = asyncio.create_task(certificates.watch(taken.put))
    (tmp_path / "key").write_bytes(second.key)  # does not match the old certificate
    (tmp_path / "crt").write_bytes(second.certificate)
    async with asyncio.timeout(30):
        await taken.get()
    watching.cancel()
    assert taken.empty()


def test_a_controller_starts_with_an_expired_certificate(tmp_path: Path) -> None:
    authority = create_authority("orders", now=NOW)
    expired = issue_node(authority, "db1", "192.0.2.1", now=NOW - dt.timedelta(days=4000))
    assert Certificates("db1", write(tmp_path, authority=authority, pair=expired)).facts is None


async def test_a_certificate_counts_as_soon_as_the_clock_has_reached_it(tmp_path: Path) -> None:
    authority = create_authority("orders", now=NOW)
    begins = dt.datetime.now(dt.UTC) + dt.timedelta(seconds=BACKDATED_SECONDS + 2)
    pair = issue_node(authority, "db1", "192.0.2.1", now=begins)
    certificates = Certificates("db1", write(tmp_path, authority=authority, pair=pair))
    watching = asyncio.create_task(certificates.watch(asyncio.Queue().put))
    assert await until(lambda: certificates.facts, timeout=30, every=0.1)
    watching.cancel()


def test_the_days_are_counted_by_the_clusters_time(tmp_path: Path) -> None:
    authority = create_authority("orders", now=NOW)
    files = write(tmp_path, authority=authority, pair=issue_node(authority, "db1", "192.0.2.1", now=NOW))
    facts = Certificates("db1", files, lambda: (NOW + dt.timedelta(days=100)).timestamp()).facts
    assert facts
    assert (round(facts.days_old), round(facts.days_left)) == (101, 3550)
