"""For the programs that connect an SSH session to a socket."""

import os
import socket
import threading


def back(server: socket.socket) -> None:
    try:
        for data in iter(lambda: server.recv(65536), b""):
            while data:
                data = data[os.write(1, data) :]
    finally:
        os._exit(0)


def relay(server: socket.socket) -> None:
    """Confirm the connection, and copy between it and standard input/output until one of them ends."""
    os.write(1, b"+")
    threading.Thread(target=back, args=(server,), daemon=True).start()
    for data in iter(lambda: os.read(0, 65536), b""):
        server.sendall(data)
