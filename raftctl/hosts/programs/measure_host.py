"""Print the time, the space in the given directories, and whether the kernel lists TCP sockets.

If a directory does not exist yet, its parent is measured. The request to sock_diag(7) lists no socket."""

import json
import os
import socket
import struct
import sys
import time
from typing import Dict


def space(path: str) -> Dict[str, object]:
    found = path
    while not os.path.isdir(found):
        found = os.path.dirname(found)
    disk = os.statvfs(found)
    return {"path": path, "free_bytes": disk.f_bavail * disk.f_frsize, "total_bytes": disk.f_blocks * disk.f_frsize}


def has_tcp_diag() -> bool:
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, 4) as kernel:
            kernel.settimeout(1)
            kernel.send(struct.pack("=IHHIIBB54x", 72, 20, 0x301, 1, 0, socket.AF_INET, socket.IPPROTO_TCP))
            return struct.unpack_from("=4xH10xi", kernel.recv(65536)) == (3, 0)  # NLMSG_DONE, no error
    except (AttributeError, OSError, struct.error):
        return False


def main() -> None:
    spaces = [space(path) for path in sys.argv[1:]]
    found = {"has_tcp_diag": has_tcp_diag(), "spaces": spaces}
    print(json.dumps(dict(found, time=time.time())))


if __name__ == "__main__":
    main()
