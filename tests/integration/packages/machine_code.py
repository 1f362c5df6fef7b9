"""A bundle's Python runs this file: it imports all machine code, uses each library, and prints the results."""

import asyncio
import bz2
import ctypes
import datetime as dt
import hashlib
import importlib
import json
import lzma
import os
import ssl
import sys
import zlib
from pathlib import Path
from xml.etree import ElementTree as ET

import aiohttp
import bcrypt
import charset_normalizer
import msgspec
import nacl.signing
import yaml
from aiohttp import web

from raftctl.bootstrap.credentials.cluster_ca import create_authority, issue_node
from raftctl.hosts.hook_process import memory_file

TEXT = "Grüße für die Datenbank".encode()


def import_all() -> list[str]:
    root, names = Path(sys.prefix).parent, []
    for path in root.rglob("*.so*"):
        ctypes.CDLL(path, os.RTLD_NOW)
    for top in (root / "lib", *root.rglob("lib-dynload")):
        names += [str(path.relative_to(top)).partition(".")[0].replace("/", ".") for path in top.rglob("*.so")]
    return [name for name in sorted(names) if importlib.import_module(name).__file__.endswith(".so")]


async def over_https() -> str:
    async def echo(request: web.Request) -> web.Response:
        return web.Response(text=request.query["text"])

    now = dt.datetime.now(dt.UTC)
    authority = create_authority("orders", now=now)
    node = issue_node(authority, "db1", "127.0.0.1", now=now, uid="db1")
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(f"/proc/self/fd/{memory_file(node.certificate + node.key)}")
    client = ssl.create_default_context(cadata=authority.certificate.decode())
    runner = web.ServerRunner(web.Server(echo))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=server).start()
    url = f"https://127.0.0.1:{runner.addresses[0][1]}"
    async with aiohttp.request("GET", url, params={"text": TEXT.decode()}, ssl=client) as answer:
        return await answer.text()


def main() -> None:
    results = {
        "modules": import_all(),
        "https": asyncio.run(over_https()),
        "unpacked": [one.decompress(one.compress(TEXT)).decode() for one in (bz2, lzma, zlib)],
        "sums": [zlib.crc32(TEXT), hashlib.sha256(TEXT).hexdigest()],
        "bcrypt": bcrypt.kdf(TEXT, b"salt", 16, 1, ignore_few_rounds=True).hex(),
        "signature": nacl.signing.SigningKey(bytes(32)).sign(TEXT).hex(),
        "msgpack": msgspec.msgpack.encode([msgspec.msgpack.decode(b"\x92\xff\xd0\x80"), 2**63, 0.1]).hex(),
        "yaml": yaml.load(b"a: " + TEXT, yaml.CSafeLoader),
        "xml": ET.fromstring(b"<a>" + TEXT + b"</a>").text,
        "encoding": charset_normalizer.from_bytes(TEXT).best().encoding,
    }
    json.dump(results, sys.stdout)


if __name__ == "__main__":
    main()
