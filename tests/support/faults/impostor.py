"""A fake mysqld that asks for passwords and remembers what it receives."""

from __future__ import annotations

import json
import socket
import ssl
import struct
import sys
import threading
from pathlib import Path

from tests.support.builders.server_certificates import new_pair

_SSL = 0x0800
# LONG_PASSWORD, PROTOCOL_41, SECURE_CONNECTION, PLUGIN_AUTH: what every client expects of a server
_CAPABILITIES = 0x0001 | 0x0200 | 0x8000 | 0x80000
_ASK_FOR_THE_PASSWORD = b"\x01\x04"  # caching_sha2_password: "perform full authentication"
_SECONDS = 10.0


class Impostor:
    """Listens on `port` of `address` until the `with` block ends.

    `visits` counts the connections. `received`: all that clients sent after the greeting, decrypted. With `offers_tls`
    False it claims not to support TLS."""

    def __init__(self, directory: Path, *, address: str = "127.0.0.1", port: int = 0, offers_tls: bool = True) -> None:
        own = new_pair("impostor")
        file = directory / "impostor.pem"
        file.write_bytes(own.certificate + own.key)
        self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._context.load_cert_chain(file)
        self._offers_tls = offers_tls
        self._listener = socket.create_server((address, port))
        self.port: int = self._listener.getsockname()[1]
        self.visits = 0
        self.received = b""
        self._thread = threading.Thread(target=self._serve, daemon=True)

    def __enter__(self) -> Impostor:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self._thread.join(_SECONDS)

    def _serve(self) -> None:
        while True:
            try:
                client, _ = self._listener.accept()
            except OSError:
                return
            self.visits += 1
            client.settimeout(_SECONDS)
            try:
                self._talk(client)
            except OSError, EOFError:
                pass  # refused, as it should be
            finally:
                client.close()

    def _talk(self, client: socket.socket) -> None:
        _send(client, 0, self._greeting())
        number, login = _receive(client)
        if self._offers_tls:
            client = self._context.wrap_socket(client, server_side=True)
            number, login = _receive(client)
        self.received += login
        _send(client, number + 1, _ASK_FOR_THE_PASSWORD)
        self.received += _receive(client)[1]

    def _greeting(self) -> bytes:
        capabilities = _CAPABILITIES | (_SSL if self._offers_tls else 0)
        low, high = capabilities & 0xFFFF, capabilities >> 16
        head = b"\x0a9.7.4\0" + struct.pack("<I", 7) + b"a" * 8 + b"\0"
        return head + struct.pack("<HBHHB10x", low, 45, 2, high, 21) + b"b" * 12 + b"\0caching_sha2_password\0"


def _send(client: socket.socket, number: int, payload: bytes) -> None:
    client.sendall(struct.pack("<I", len(payload))[:3] + bytes([number]) + payload)


def _receive(client: socket.socket) -> tuple[int, bytes]:
    header = _exactly(client, 4)
    return header[3], _exactly(client, int.from_bytes(header[:3], "little"))


def _exactly(client: socket.socket, count: int) -> bytes:
    data = b""
    while len(data) < count:
        if not (part := client.recv(count - len(data))):
            raise EOFError
        data += part
    return data


def main(directory: str, address: str, port: str) -> None:
    """Listen until standard input ends, then print the result as JSON."""
    with Impostor(Path(directory), address=address, port=int(port)) as impostor:
        print("ready", flush=True)
        sys.stdin.read()
        print(json.dumps({"visits": impostor.visits, "received": impostor.received.hex()}), flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
