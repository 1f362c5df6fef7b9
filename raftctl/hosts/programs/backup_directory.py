"""Describe the directory in the first argument as a place for backups.

If the directory does not exist yet, its parent counts. A second argument is a data directory: act as its owner.
A third is the value of secure_file_priv. If that covers the data directory too, a copy exposes nothing more."""

import glob
import json
import os
import pwd
import subprocess
import sys
from typing import Dict


def selinux_type(path: str) -> str:
    """Return "" unless SELinux is enforcing. A missing directory has the type that the policy would give it."""
    try:
        with open("/sys/fs/selinux/enforce") as mode:
            if mode.read() != "1":
                return ""
        if os.path.exists(path):
            label = os.getxattr(path, "security.selinux")
        else:
            label = subprocess.check_output(["/usr/sbin/matchpathcon", "-n", "-m", "dir", path], timeout=60)
        return label.decode().split(":")[2]
    except (OSError, IndexError, subprocess.SubprocessError):
        return ""


def main() -> None:
    path = found = os.path.realpath(sys.argv[1])
    while not os.path.exists(found):
        found = os.path.dirname(found)
    disk = os.statvfs(found)
    kind = subprocess.check_output(["stat", "-f", "-c", "%T", found]).decode().strip()
    answer: Dict[str, object] = {"exists": found == path, "free_bytes": disk.f_bavail * disk.f_frsize}
    answer.update(total_bytes=disk.f_blocks * disk.f_frsize, has_keys=bool(glob.glob(glob.escape(path) + "/keys/*")))
    if kind in ("ext2/ext3", "xfs", "btrfs", "zfs", "f2fs", "tmpfs", "overlayfs"):
        with open("/proc/sys/kernel/random/boot_id") as boot_id:
            answer["own_disk"] = "%s %d" % (boot_id.read().strip(), os.stat(found).st_dev)
    for readable in filter(os.path.isabs, sys.argv[3:]):
        start = os.path.join(os.path.realpath(readable), "")
        is_data_exposed = (os.path.realpath(sys.argv[2]) + "/").startswith(start)
        answer["is_exposed"] = (path + "/").startswith(start) and not is_data_exposed
    for datadir in sys.argv[2:3]:
        answer["is_in_datadir"] = (path + "/").startswith(os.path.realpath(datadir) + "/")
        if selinux_type(datadir) == "mysqld_db_t" and selinux_type(path) != "mysqld_db_t":
            answer["mislabelled"] = path
        if os.geteuid() == 0:
            owner = pwd.getpwuid(os.stat(datadir).st_uid)
            os.initgroups(owner.pw_name, owner.pw_gid)
            os.setgid(owner.pw_gid)
            os.setuid(owner.pw_uid)
    answer["is_usable"] = os.path.isdir(found) and os.access(found, os.X_OK | (os.W_OK if found == path else 0))
    print(json.dumps(answer))


if __name__ == "__main__":
    main()
