"""For programs that need to know how a running mysqld was started."""

import os
import pwd
import shutil
import socket
import struct
import sys
from typing import List


class MysqldProcess:
    """The process that listens at the socket. Without CAP_SYS_PTRACE, root sees only its command line and ids."""

    def __init__(self, socket_path: str) -> None:
        with socket.socket(socket.AF_UNIX) as probe:
            probe.settimeout(5)
            probe.connect(socket_path)
            peer = probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
        self.pid, self.uid, self.gid = struct.unpack("3i", peer)
        argv = self._words("cmdline")
        if not argv:
            sys.exit("cannot read the command line of mysqld, process %d" % self.pid)
        end = next((n for n, word in enumerate(argv) if os.path.basename(word).startswith("mysqld")), 0) + 1
        self.program, self.arguments = [shutil.which(argv[0]) or argv[0], *argv[1:end]], argv[end:]
        self.environment = dict(entry.partition("=")[::2] for entry in self._words("environ"))
        if not self.environment:
            self.environment = {"HOME": entry.pw_dir for entry in pwd.getpwall() if entry.pw_uid == self.uid}  # noqa: B035

    def given(self, name: str) -> str:
        """Return the option's value on the command line, "" if it has none."""
        return next((word.partition("=")[2] for word in self.arguments if word.startswith("--%s=" % name)), "")

    def _words(self, name: str) -> List[str]:
        try:
            with open("/proc/%d/%s" % (self.pid, name), "rb") as file:
                return [os.fsdecode(part) for part in file.read().split(b"\0") if part]
        except PermissionError:
            return []
