"""Read the inventory's section `publish`, and the files that it names. No error here shows a secret."""

from __future__ import annotations

import base64
import ipaddress
import re
import urllib.parse
from typing import Final

import msgspec

from raftctl.cluster.names import LABEL
from raftctl.durations import format_duration
from raftctl.errors import UsageError
from raftctl.host_port import join_address
from raftctl.inventory.fields import Fields, is_unset, one_of
from raftctl.inventory.model import Publish
from raftctl.inventory.secret_files import read_private, secret_file
from raftctl.secret import Secret

HINT: Final = "see docs/operate/applications.md"
_NAME: Final = rf"(?=.{{1,253}}$){LABEL}(?:\.{LABEL})*\.?"
_DNS_PORT: Final = 53
_TTL_SECONDS_MAX: Final = 86400.0
_ALGORITHMS: Final = ("hmac-sha256", "hmac-sha512", "hmac-sha384", "hmac-sha224", "hmac-sha1", "hmac-md5")
_MD5: Final = "hmac-md5.sig-alg.reg.int"  # its name in the protocol
_WORDS: Final = re.compile(r'"([^"]*)"|#.*|//.*|/\*[\s\S]*?\*/|([{};]|[^\s{};"]+)')  # comments have no group
_KEY_FORM: Final = 'key "NAME" { algorithm hmac-sha256; secret "..."; };'


class DnsAccess(msgspec.Struct, frozen=True, kw_only=True):
    name: str
    host: str
    port: int
    ttl: int  # seconds
    key_name: str
    algorithm: str
    secret: Secret  # in base64

    @property
    def server(self) -> str:
        return join_address(self.host, self.port)


class ConsulAccess(msgspec.Struct, frozen=True, kw_only=True):
    address: str
    token: Secret = Secret("")


class Publishing(msgspec.Struct, frozen=True, kw_only=True):
    """The settings with their secrets, as a data host has them."""

    dns: DnsAccess | None = None
    consul: ConsulAccess | None = None
    program: str = ""

    def __bool__(self) -> bool:
        return bool(self.dns or self.consul or self.program)


def publish_settings(top: Fields) -> Publish:
    """Raises UsageError. It reads no file: most commands need none of them."""
    if is_unset(top.unchecked("publish")):
        return Publish()
    section = top.section("publish")
    program = "" if is_unset(section.raw("program")) else section.absolute_path("program", "")
    found = _with_consul(_with_dns(Publish(program=program), section.section("dns")), section.section("consul"))
    section.done()
    return found


def _with_dns(found: Publish, section: Fields) -> Publish:
    name, server, key_file = section.raw("name"), section.raw("server"), secret_file(section, "key_file")
    ttl = section.duration("ttl", found.dns_ttl_seconds, low=0.0, examples="1s, 5s or 1m")
    section.done()
    if name is None and (server or key_file):
        section.fault("name", "is missing: it is the name that is to lead to the primary", hint=HINT)
    if is_unset(name):
        return found
    name = section.text("name", "", pattern=_NAME, form="a DNS name such as db.example.com").rstrip(".").lower()
    if "." not in name or re.fullmatch(r"[0-9.]+", name):
        section.fault("name", f"must be a full DNS name such as db.example.com, not {name!r}")
    if not ttl.is_integer() or ttl > _TTL_SECONDS_MAX:
        section.fault("ttl", "must be whole seconds, and at most a day", hint="write 1s, 5s or 1m")
    if not key_file:
        section.fault("key_file", "is missing: updates are signed with a TSIG key", hint="`tsig-keygen` makes one")
    return msgspec.structs.replace(
        found, dns_name=name, dns_server=_server(section), dns_key_file=key_file, dns_ttl_seconds=ttl
    )


def _server(section: Fields) -> tuple[str, int]:
    written = section.text("server", "")
    if not written:
        section.fault("server", "is missing: it is the name server that takes the updates", hint=HINT)
    parts = re.fullmatch(r"(?:\[(.+)\]|([^:]+))(?::([0-9]{1,5}))?", written)
    host, port = (parts[1] or parts[2], int(parts[3] or _DNS_PORT)) if parts else (written, _DNS_PORT)
    if not _is_host(host) or not 1 <= port <= 65535:
        section.fault("server", f"must be HOST or HOST:PORT, not {written!r}")
    return host, port


def _with_consul(found: Publish, section: Fields) -> Publish:
    address, token_file = section.raw("address"), secret_file(section, "token_file")
    section.done()
    if address is None and token_file:
        section.fault("address", "is missing", hint="write http://127.0.0.1:8500 for an agent on each host")
    if is_unset(address):
        return found
    if not _is_url(str(address)):  # it may have a password or a token
        what = "must be a URL such as http://127.0.0.1:8500, without a login or a query"
        section.fault("address", what, hint="a token belongs in the file that token_file names")
    return msgspec.structs.replace(found, consul_address=str(address).rstrip("/"), consul_token_file=token_file)


def _is_url(text: str) -> bool:
    if not re.fullmatch(r"https?://[\w.:\[\]-]+(/[\w./~-]*)?", text, re.ASCII):
        return False
    try:
        url = urllib.parse.urlsplit(text)
        return _is_host(url.hostname or "") and url.port != 0
    except ValueError:
        return False


def _is_host(text: str) -> bool:
    try:
        ipaddress.ip_address(text)
    except ValueError:
        return re.fullmatch(_NAME, text) is not None
    return True


def written_publish(publish: Publish) -> dict[str, object]:
    """Return the section as one would write it."""
    dns = {
        "name": publish.dns_name,
        "server": join_address(*publish.dns_server),
        "key_file": publish.dns_key_file,
        "ttl": format_duration(publish.dns_ttl_seconds),
    }
    consul = {"address": publish.consul_address, "token_file": publish.consul_token_file}
    sections = {
        "dns": dns if publish.dns_name else None,
        "consul": {key: value for key, value in consul.items() if value},
        "program": publish.program,
    }
    return {key: value for key, value in sections.items() if value}


def read_publishing(publish: Publish) -> Publishing:
    """Read the key and the token. Raises UsageError."""
    dns, consul = None, None
    if publish.dns_name:
        key_name, algorithm, secret = _read_key(publish.dns_key_file)
        dns = DnsAccess(
            name=publish.dns_name,
            host=publish.dns_server[0],
            port=publish.dns_server[1],
            ttl=int(publish.dns_ttl_seconds),
            key_name=key_name,
            algorithm=algorithm,
            secret=secret,
        )
    if publish.consul_address:
        consul = ConsulAccess(address=publish.consul_address, token=_read_token(publish.consul_token_file))
    return Publishing(dns=dns, consul=consul, program=publish.program)


def _read_key(path: str) -> tuple[str, str, Secret]:
    """Return the name, the algorithm and the secret."""
    what = f"publish.dns.key_file ({path})"
    words = [quoted or bare for quoted, bare in _WORDS.findall(read_private(path, what)) if quoted or bare]
    match words:
        case [head, name, "{", first, one, ";", second, other, ";", "}", ";"] if head.lower() == "key":
            values = {first.lower(): one, second.lower(): other}
        case _:
            name, values = "", {}
    if values.keys() != {"algorithm", "secret"} or not values["secret"].strip() or not re.fullmatch(_NAME, name):
        raise UsageError(f"{what} is not one TSIG key", hint=f"write it as `tsig-keygen` does: {_KEY_FORM}")
    algorithm = values["algorithm"].lower().rstrip(".").replace(_MD5, "hmac-md5")
    if algorithm not in _ALGORITHMS:
        raise UsageError(f"{what} has an unknown algorithm", hint=f"use {one_of(_ALGORITHMS)}")
    secret = "".join(values["secret"].split())
    try:
        base64.b64decode(secret, validate=True)
    except ValueError:
        raise UsageError(f"the secret in {what} is not base64", hint="copy the key again, whole") from None
    return name.rstrip("."), _MD5 if algorithm == "hmac-md5" else algorithm, Secret(secret)


def _read_token(path: str) -> Secret:
    if not path:
        return Secret("")
    what = f"publish.consul.token_file ({path})"
    token = read_private(path, what).strip()
    if not re.fullmatch(r"[!-~]+", token):
        raise UsageError(f"{what} is not one token", hint="write only the token's SecretID into it")
    return Secret(token)
