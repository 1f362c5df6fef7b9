"""The primary's name in DNS, by dynamic updates (RFC 2136) that are signed with TSIG (RFC 8945).

The stamp is a TXT record of the same name, so a key needs the right to that one name only. Queries are signed too:
their answers are then authentic, and come from the view that the updates change."""

from __future__ import annotations

import contextlib
import socket
import time
from collections.abc import Iterator
from typing import Final, NamedTuple

import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.rdata
import dns.tsig
import dns.update
from dns.query import receive_tcp, send_tcp
from dns.rdataclass import IN
from dns.rdatatype import AAAA, CNAME, SOA, TXT, A, RdataType
from dns.rdtypes.ANY.TXT import TXT as Text  # noqa: N811 (a class)

from raftctl.errors import HostError
from raftctl.inventory.publish_settings import DnsAccess
from raftctl.publish.base import CALL_SECONDS, Dial, Found, PublishError, reason_of
from raftctl.reports.publishing import DNS, STAMP_PREFIX, Primary, Stamp

_STAMP_HAS_CHANGED: Final = (dns.rcode.NXRRSET, dns.rcode.YXRRSET)
_NEVER_THERE: Final = {A: "0.0.0.0", AAAA: "::", TXT: f'"{STAMP_PREFIX}trial"'}  # noqa: S104 (nothing listens)
_KEY_HINT: Final = "the server must have the name, algorithm and secret of publish.dns.key_file, and let it update"
_FAILURE_HINT: Final = (
    "the server's own log has the cause. It must have loaded the zone, and be able to write its journal or database: "
    "check the free space and the permissions there"
)
_ZONE_HINT: Final = "publish.dns.server must be the primary name server of the zone, not a resolver"


class Content(NamedTuple):
    """The name's records. `has_other_ttl`: an address has another TTL than the settings say."""

    texts: tuple[Text, ...]
    addresses: dict[RdataType, tuple[str, ...]]  # also an alias; only the types that exist
    has_other_ttl: bool


class DnsRecord:
    target = DNS

    def __init__(self, access: DnsAccess, dial: Dial) -> None:
        self.title = f"the DNS name {access.name}"
        self._access, self._dial = access, dial
        self._name = dns.name.from_text(access.name)
        self._key = dns.tsig.Key(access.key_name, access.secret.reveal(), access.algorithm)
        self._server = f"the name server {access.server}"

    def read(self) -> Found[Content]:
        with self._connected() as ask:
            answers = [ask.look_up(self._name, kind) for kind in (TXT, A, AAAA)]  # the stamp first: writes depend on it
        own = {one.rdtype: one for answer in answers for one in answer.answer if one.name == self._name}
        texts = tuple(own.get(TXT, ()))
        addresses = {kind: tuple(sorted(map(str, own[kind]))) for kind in (A, AAAA, CNAME) if kind in own}
        stamps = [stamp for text in texts if (stamp := Stamp.parse(_plain(text)))]
        return Found(
            stamp=max(stamps, key=lambda stamp: stamp.position, default=None),
            leads_to=", ".join(one for values in addresses.values() for one in values),
            places=frozenset(one for values in addresses.values() for one in values),
            content=Content(texts, addresses, any(own[kind].ttl != self._access.ttl for kind in addresses)),
        )

    def is_right(self, found: Found[Content], primary: Primary) -> bool:
        kind = _type_of(primary.ip)
        wanted = {kind: (str(dns.rdata.from_text(IN, kind, primary.ip)),)}
        return found.content.addresses == wanted and not found.content.has_other_ttl

    def write(self, found: Found[Content], stamp: Stamp, primary: Primary | None) -> bool:
        texts = found.content.texts
        with self._connected() as ask:
            zone = ask.zone_of(self._name)
            if ask.update(self._update(zone, found, texts, stamp, primary)):
                return True
            may_be_wildcard = bool(texts) and found.stamp is None  # then the name itself has no TXT record
            return may_be_wildcard and ask.update(self._update(zone, found, (), stamp, primary))

    def _update(
        self, zone: dns.name.Name, found: Found[Content], texts: tuple[Text, ...], stamp: Stamp, primary: Primary | None
    ) -> dns.update.UpdateMessage:
        """Return an update that takes effect only if the name has exactly these `texts`."""
        name, ttl, update = self._name, self._access.ttl, dns.update.UpdateMessage(zone)
        if texts:
            update.present(name, *texts)
        else:
            update.absent(name, TXT)
        if primary is not None:
            for kind in {*found.content.addresses, _type_of(primary.ip)}:
                update.delete(name, kind)
            update.add(name, ttl, _type_of(primary.ip), primary.ip)
        for text in texts:
            if _plain(text).startswith(STAMP_PREFIX):
                update.delete(name, text)
        update.add(name, ttl, TXT, f'"{stamp}"')
        return update

    def rehearse(self, primary: Primary) -> str:
        """Deleting a record that does not exist needs the permission, and changes not even the zone's serial."""
        with self._connected() as ask:
            update = dns.update.UpdateMessage(ask.zone_of(self._name))
            for kind in (_type_of(primary.ip), TXT):
                update.delete(self._name, kind, _NEVER_THERE[kind])
            ask.update(update)
        return self._server

    @contextlib.contextmanager
    def _connected(self) -> Iterator[_Conversation]:
        try:
            with self._dial(self._access.host, self._access.port, CALL_SECONDS) as connection:
                connection.setblocking(False)
                yield _Conversation(connection, self._key, self._server)
        except dns.tsig.PeerBadTime, dns.tsig.BadTime:
            hint = "its clock and this host's must be within five minutes of each other"
            raise PublishError(f"{self._server} refuses the time of the signature", hint=hint) from None
        except dns.tsig.PeerError, dns.tsig.BadSignature, dns.tsig.BadKey, dns.tsig.BadAlgorithm:
            raise PublishError(f"{self._server} refuses the key {self._access.key_name}", hint=_KEY_HINT) from None
        except (OSError, EOFError, HostError, dns.exception.DNSException) as error:
            why = reason_of(TimeoutError() if isinstance(error, dns.exception.Timeout) else error)
            hint = "check publish.dns.server, and that the data hosts can reach it by TCP"
            raise PublishError(f"cannot ask {self._server}", causes=[why], hint=hint) from None


class _Conversation(NamedTuple):
    connection: socket.socket
    key: dns.tsig.Key
    server: str

    def look_up(self, name: dns.name.Name, kind: RdataType) -> dns.message.Message:
        answer = self._send(dns.message.make_query(name, kind, flags=0))
        if answer.rcode() == dns.rcode.NOTAUTH:  # PowerDNS does not say what is wrong with the signature
            hint = f"{_KEY_HINT}. Its clock must be within five minutes of this host's"
            raise PublishError(f"{self.server} refuses the key {_shown(self.key.name)}", hint=hint)
        if answer.rcode() == dns.rcode.SERVFAIL:
            raise PublishError(f"{self.server} fails to look up {_shown(name)} (SERVFAIL)", hint=_FAILURE_HINT)
        if answer.rcode() not in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN) or not answer.flags & dns.flags.AA:
            what = f"{self.server} serves no zone for {_shown(name)} ({dns.rcode.to_text(answer.rcode())})"
            raise PublishError(what, hint=_ZONE_HINT)
        return answer

    def zone_of(self, name: dns.name.Name) -> dns.name.Name:
        """An answer about an alias tells of its target's zone. But an alias is never the top of a zone."""
        answer = self.look_up(name, SOA)
        if any(one.rdtype == CNAME for one in answer.answer):
            return self.zone_of(name.parent())
        for one in (*answer.answer, *answer.authority):
            if one.rdtype == SOA and name.is_subdomain(one.name):
                return one.name
        raise PublishError(f"{self.server} names no zone for {_shown(name)}", hint=_ZONE_HINT)

    def update(self, update: dns.update.UpdateMessage) -> bool:
        code = self._send(update).rcode()
        if code == dns.rcode.NOERROR or code in _STAMP_HAS_CHANGED:
            return code == dns.rcode.NOERROR
        said = dns.rcode.to_text(code)
        if code == dns.rcode.SERVFAIL:
            raise PublishError(f"{self.server} fails to store the update ({said})", hint=_FAILURE_HINT)
        if code in (dns.rcode.NOTIMP, dns.rcode.NOTZONE):
            raise PublishError(f"{self.server} takes no updates for that zone ({said})", hint=_ZONE_HINT)
        hint = "allow the key to update the A, AAAA and TXT records of that name"
        raise PublishError(f"{self.server} refuses the update with the key {_shown(self.key.name)} ({said})", hint=hint)

    def _send(self, message: dns.message.Message) -> dns.message.Message:
        """Return the answer. Only a refusal may be unsigned: Knot's of an unknown zone is, and PowerDNS's of a key."""
        message.use_tsig(self.key)
        until = time.time() + CALL_SECONDS
        send_tcp(self.connection, message, until)
        unverified, _ = receive_tcp(self.connection, until, keyring=False)  # type: ignore[arg-type]  # as in from_wire
        if message.is_response(unverified):
            if unverified.had_tsig:
                return dns.message.from_wire(unverified.wire or b"", keyring=message.keyring, request_mac=message.mac)
            if unverified.rcode() not in (dns.rcode.NOERROR, dns.rcode.NXDOMAIN, *_STAMP_HAS_CHANGED):
                return unverified
        name = _shown(message.question[0].name)
        raise PublishError(f"{self.server} serves no zone for {name}, or signs no answers", hint=_ZONE_HINT)


def _type_of(ip: str) -> RdataType:
    return AAAA if ":" in ip else A


def _plain(text: Text) -> str:
    return b"".join(text.strings).decode(errors="replace")


def _shown(name: dns.name.Name) -> str:
    return name.to_text(omit_final_dot=True)
