"""Connect an SSH session to mysqld. Arguments: its socket and its unit.

Copies between standard input/output and a unix socket. Runs as root, so that MySQL's auth_socket sees root."""

import os
import socket
import sys
import threading

from raftctl.socket_owner import require_mysqld


def back(server: socket.socket) -> None:
    for data in iter(lambda: server.recv(65536), b""):
        while data:
            data = data[os.write(1, data) :]
    os._exit(0)


def main() -> None:
    server = socket.socket(socket.AF_UNIX)
    try:
        server.connect(sys.argv[1])
        require_mysqld(server, sys.argv[1], sys.argv[2])
    except OSError as error:
        sys.exit(error.strerror)
    os.write(1, b"+")
    threading.Thread(target=back, args=(server,), daemon=True).start()
    for data in iter(lambda: os.read(0, 65536), b""):
        server.sendall(data)


if __name__ == "__main__":
    main()
