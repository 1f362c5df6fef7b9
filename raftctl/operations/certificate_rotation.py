"""Replace the certificates of a running cluster, without any restart.

Controllers reload changed files by themselves. Replacing the certificate authority (CA) takes four steps:

    1  Create the new CA as ca-next.crt and ca-next.key. Make every host trust both CAs.
    2  On this machine, make the new CA the one that signs: put it first in ca.crt, and its key into ca.key.
    3  Give every host a certificate from the new CA.
    4  Remove the old CA from every host, and then from this machine.

The old CA signs the new CA. So clients that trust only the old CA, such as HAProxy, accept the new certificates.

An interrupted rotation continues when you run it again. The files on this machine show which step comes next.
"""

from __future__ import annotations

import datetime as dt
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Final

from raftctl import presence
from raftctl.bootstrap.credentials import cluster_ca, recovery
from raftctl.bootstrap.credentials import files as own_files
from raftctl.bootstrap.credentials.cluster_ca import KeyPair
from raftctl.bootstrap.credentials.member_names import shared_names
from raftctl.bootstrap.existing_cluster import current_state
from raftctl.bootstrap.set_up import write_pair
from raftctl.client.api import ApiClient
from raftctl.client.dial import dial_either_way
from raftctl.client.waiting import on_all, wait_until_used
from raftctl.errors import RaftctlError, RefusedError
from raftctl.hosts.reach import own_place, reach
from raftctl.inventory.model import ClusterInventory, InventoryHost
from raftctl.member_files.layout import HostLayout
from raftctl.reports.facts import MemberFacts
from raftctl.runner.steps import Step

TIMEOUT_SECONDS: Final = 30.0  # for one controller to use its new files
_NEXT: Final = "ca-next"


def rotate_certificates(cluster: ClusterInventory, timeout: float, *, authority: bool) -> list[Step]:
    """Return the steps that replace the certificates of all members and of the administrator.

    `authority`: also replace the certificate authority; then all old certificates become invalid. `timeout` is for each
    member, in seconds. The steps refuse if a member does not answer."""
    directory = cluster.credentials
    refuse_during_recovery(directory)
    names = ", ".join(host.name for host in cluster.hosts)
    renewed = [f"create new certificates for {names}", f"renew the administrator's certificate in {directory}"]
    if not authority and not is_unfinished(directory):
        return [Step(lambda: CertificateRotation(cluster, timeout).renew(), plan=renewed)]
    plan = [
        f"create a new certificate authority in {directory}; {names} trust it and the old one",
        *renewed,
        "stop trusting the old authority: all certificates that it signed become invalid",
        f"afterwards, copy {directory}/ca.crt to HAProxy and Prometheus yourself; they keep working in the meantime",
    ]
    return [Step(lambda: CertificateRotation(cluster, timeout).replace_authority(), plan=plan)]


def is_unfinished(directory: Path) -> bool:
    """Whether a replacement of the certificate authority began and did not finish."""
    certificate = directory / "ca.crt"
    several = presence.exists(certificate) and certificate.read_bytes().count(b"BEGIN CERTIFICATE") > 1
    return several or presence.exists(directory / f"{_NEXT}.crt")


def refuse_during_recovery(directory: Path) -> None:
    """Only `access recover` may finish the rotations that it has begun: it also ends the old sessions."""
    if presence.exists(directory / recovery.FILE) and (
        is_unfinished(directory) or presence.exists(directory / own_files.NEXT_SECRETS)
    ):
        hint = "finish it first, with `raftctl access recover`"
        raise RefusedError("the administrator's directory is being replaced", reason="change-under-way", hint=hint)


class CertificateRotation:
    """With the members' `uids` and the `vip_address`, it works on the hosts of `cluster` even if they are not all
    members."""

    def __init__(
        self, cluster: ClusterInventory, timeout: float, uids: Mapping[str, str] | None = None, vip_address: str = ""
    ) -> None:
        self._cluster = cluster
        self._directory = cluster.credentials
        self._timeout = timeout
        self._now = dt.datetime.now(dt.UTC)
        self._dial = dial_either_way(cluster)
        self._fix_operator()
        if not uids:
            state = current_state(self._api(), cluster)
            uids, vip_address = {name: one.uid for name, one in state.members.items()}, state.settings.vip_address
        self._uids, self._vip_address = uids, vip_address
        on_all(own_place, cluster.hosts)

    def renew(self) -> Iterator[Step]:
        """Create new certificates, signed by the existing certificate authority."""
        authority = self._read("ca")
        for host in self._cluster.hosts:
            yield Step(partial(self._give_certificate, host, authority), f"{host.name}: writing a new certificate")
        self._write("client", cluster_ca.issue_administrator(authority, now=self._now))

    def replace_authority(self) -> Iterator[Step]:
        if presence.exists(self._directory / f"{_NEXT}.crt") or not is_unfinished(self._directory):
            yield from self._introduce()
        authority = self._read("ca")
        new = cluster_ca.first(authority.certificate)
        for host in self._cluster.hosts:
            certificate = reach(host).read_file(HostLayout(host.directory).certificate) or b""
            if not cluster_ca.is_signed_by(certificate, new):
                yield Step(partial(self._give_certificate, host, authority), f"{host.name}: writing a new certificate")
        for host in self._cluster.hosts:
            yield Step(partial(self.give_authorities, host, new), f"{host.name}: dropping the old authority")
        own_files.save(self._directory, {"ca.crt": new})

    def give_certificates_at_once(self) -> None:
        """Do step 3 on all hosts together, if other members do not trust the new authority.

        A leader among those must lose its majority before it can take a host with a new certificate for lost."""
        on_all(partial(self._give_certificate, authority=self._read("ca")), self._cluster.hosts)

    def renew_host(self, host: InventoryHost) -> None:
        self._give_certificate(host, self._read("ca"))

    def admit(self, host: InventoryHost, trusted: bytes) -> None:
        """Do all steps on a host that has missed them. `trusted`: its authorities. Its files match at each moment."""
        authority = self._read("ca")
        both = cluster_ca.bundle(trusted, authority.certificate)
        reach(host).write_file(HostLayout(host.directory).authority, both, mode=0o644)
        self._give_certificate(host, authority)
        self.give_authorities(host, authority.certificate)

    def _introduce(self) -> Iterator[Step]:
        """Make all hosts trust the new authority, then make it the one that signs certificates."""
        if not presence.exists(self._directory / f"{_NEXT}.crt"):
            new = cluster_ca.create_authority(self._cluster.name, now=self._now, previous=self._read("ca"))
            self._write(_NEXT, new)
        new = self._read(_NEXT)
        both = cluster_ca.bundle(new.certificate, (self._directory / "ca.crt").read_bytes())
        for host in self._cluster.hosts:
            yield Step(partial(self.give_authorities, host, both), f"{host.name}: trusting the new authority too")
        save = partial(self._write, "ca", new._replace(certificate=both))
        yield Step(save, f"saving the new authority in {self._directory}")
        self._write("client", cluster_ca.issue_administrator(new, now=self._now))
        for kind in ("crt", "chain", "key"):
            (self._directory / f"{_NEXT}.{kind}").unlink(missing_ok=True)

    def give_authorities(self, host: InventoryHost, certificates: bytes) -> None:
        reach(host).write_file(HostLayout(host.directory).authority, certificates, mode=0o644)
        wanted = tuple(sorted(cluster_ca.serials(certificates)))
        self._wait(host, lambda facts: facts.certificate is not None and facts.certificate.authorities == wanted)

    def _give_certificate(self, host: InventoryHost, authority: KeyPair) -> None:
        uid, shared = self._uids[host.name], shared_names(self._cluster, host, self._vip_address)
        pair = cluster_ca.issue_node(authority, host.name, host.address, now=self._now, uid=uid, shared=shared)
        write_pair(host, pair)
        serial = cluster_ca.serials(pair.certificate)[0]
        self._wait(host, lambda facts: facts.certificate is not None and facts.certificate.serial == serial)

    def _wait(self, host: InventoryHost, done: Callable[[MemberFacts], bool]) -> None:
        """Wait until the controller uses its new files."""

        def problem(facts: MemberFacts) -> str:
            return "" if done(facts) else "it still uses the old ones"

        wait_until_used(self._api(), host.member, "certificates", timeout=self._timeout, problem=problem)

    def _fix_operator(self) -> None:
        """Replace the administrator's certificate if its key does not match.

        An interrupted rotation can leave such a pair, which no controller accepts."""
        client = own_files.read_pair(self._directory, "client")
        if client is not None and cluster_ca.fits(client):
            return
        begun = own_files.read_pair(self._directory, _NEXT)
        self._write("client", cluster_ca.issue_administrator(begun or self._read("ca"), now=self._now))

    def _api(self) -> ApiClient:
        """Return a client with the certificates that are in the directory now."""
        return ApiClient.from_directory(self._directory, dial=self._dial)

    def _read(self, name: str) -> KeyPair:
        pair = own_files.read_pair(self._directory, name)
        if pair is None:
            raise RaftctlError(f"{self._directory} has no {name}.crt", hint=cluster_ca.COPY_DIRECTORY)
        return pair

    def _write(self, name: str, pair: KeyPair) -> None:
        own_files.save(self._directory, own_files.files_of(name, pair))
