"""Connect an SSH session to a TCP port, even where sshd forwards none. Arguments: host, port and timeout."""

import socket
import sys

from raftctl.hosts.programs.relaying import relay


def main() -> None:
    try:
        server = socket.create_connection((sys.argv[1], int(sys.argv[2])), float(sys.argv[3]))
    except OSError as error:
        sys.exit(error.strerror or "no answer in time")
    server.settimeout(None)
    relay(server)


if __name__ == "__main__":
    main()
