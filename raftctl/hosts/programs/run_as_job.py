"""Run the arguments with the variables and time limit from standard input. Print status, output and errors.

Later versions of restic retry for 15 minutes, even with wrong keys or without a bucket. Three attempts are an answer.
"""

import json
import os
import pwd
import select
import subprocess
import sys
import time


def main() -> None:
    order = json.load(sys.stdin)
    variables = dict({"HOME": pwd.getpwuid(os.geteuid()).pw_dir}, **order["variables"])
    child = subprocess.Popen(
        ["/usr/bin/env", *sys.argv[1:]],
        env={name.encode(): value.encode() for name, value in variables.items()},
        cwd="/",
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        start_new_session=True,
    )
    assert child.stdout is not None
    assert child.stderr is not None
    texts, end = {child.stdout: b"", child.stderr: b""}, time.monotonic() + order["seconds"]
    pipes, status = list(texts), None
    while status is None and time.monotonic() < end:
        ended, ready = child.poll(), select.select(pipes, [], [], 0.02)[0]
        for pipe in ready:
            data = os.read(pipe.fileno(), 1 << 20)
            texts[pipe] += data
            if not data:
                pipes.remove(pipe)
        if not ready:
            status = ended
        if texts[child.stderr].count(b"Stat(<config/>) returned error") >= 3:
            status = 1
    if child.poll() is None:
        os.killpg(child.pid, 9)
    print(json.dumps([status] + [texts[pipe].decode(errors="replace") for pipe in (child.stdout, child.stderr)]))


if __name__ == "__main__":
    main()
