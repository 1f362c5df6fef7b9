"""Connect an SSH session to mysqld. Arguments: its socket and its unit.

Copies between standard input/output and a unix socket. Runs as root, so that MySQL's auth_socket sees root."""

import socket
import sys

from raftctl.hosts.programs.relaying import relay
from raftctl.socket_owner import require_mysqld


def main() -> None:
    server = socket.socket(socket.AF_UNIX)
    try:
        server.connect(sys.argv[1])
        require_mysqld(server, sys.argv[1], sys.argv[2])
    except OSError as error:
        sys.exit(error.strerror)
    relay(server)


if __name__ == "__main__":
    main()
