"""Read or write the dump of a buffer pool. Arguments: its directory, and "read" or "write".

mysqld names the directory and can put anything there. So act as its owner, and open only an existing dump."""

import os
import pwd
import stat
import sys


def main() -> None:
    os.chdir(sys.argv[1])
    if os.geteuid() == 0:
        owner = pwd.getpwuid(os.stat(".").st_uid)
        os.setgroups([])
        os.setgid(owner.pw_gid)
        os.setuid(owner.pw_uid)
    with open(os.open("ib_buffer_pool", os.O_RDWR | os.O_NOFOLLOW | os.O_NONBLOCK), "r+b") as file:
        if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
            sys.exit("ib_buffer_pool is not a regular file")
        if sys.argv[2] == "read":
            sys.stdout.buffer.write(file.read(1 << 30))
        else:
            file.truncate(file.write(sys.stdin.buffer.read()))


if __name__ == "__main__":
    main()
