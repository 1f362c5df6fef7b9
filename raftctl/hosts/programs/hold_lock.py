"""Hold an operation's lock on this host until the heartbeats end.

Answers "y" or "n": whether it has the lock. The holder that the file named follows. Then it echoes the heartbeats.
"q" releases it. So does "u", for a lock that was not used: the file then names its earlier holder again."""

import fcntl
import os
import select
import sys


def answer(lock: int, word: bytes) -> bytes:
    return b"+" + word + os.pread(lock, 4096, 0).partition(b"\n")[0] + b"\n"


def main() -> None:
    path, holder, silence = sys.argv[1:]
    while True:
        lock = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
        if os.fstat(lock).st_uid != os.geteuid() or os.fstat(lock).st_nlink > 1:
            sys.exit("somebody else has made this file")
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.write(1, answer(lock, b"n"))
            sys.exit()
        if os.fstat(lock).st_nlink:  # else the last holder has removed this file meanwhile
            break
    beat = before = answer(lock, b"y")
    while beat and os.fstat(lock).st_nlink:
        os.write(1, beat)
        beat = os.read(0, 1) if select.select([0], [], [], float(silence))[0] else b""
        if beat == b".":  # only now: the holder must have read the earlier name
            os.pwrite(lock, os.fsencode(holder) + b"\n", 0)
        if beat == b"u" and before[2:].strip():
            os.pwrite(lock, before[2:], 0)
            break
        if beat in (b"q", b"u") and os.fstat(lock).st_nlink:
            os.unlink(path)


if __name__ == "__main__":
    main()
