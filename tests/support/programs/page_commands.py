"""Run the commands of a documentation page as they stand there."""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

from tests.support.waiting import wait_until

# One shell runs all blocks, so that variables and background jobs stay. ssh would read the rest of a script from the
# standard input. Unlike `set -e`, the trap does not end a background job that fails.
_SHELL = """trap 'exit 1' ERR
for block in "$@"; do
  until [ -e "$block.go" ]; do sleep 0.1; done
  . "$block" </dev/null
  touch "$block.done"
done
"""


class PageCommands:
    """The blocks of a page that are marked `sh`. They run in order, when the test asks for them."""

    def __init__(self, process: subprocess.Popen[bytes], blocks: list[Path], output: Path, seconds: float) -> None:
        self._process, self._blocks, self._output = process, blocks, output
        self._deadline = time.monotonic() + seconds

    def run_until(self, text: str) -> str:
        """Run the next blocks until the one that contains `text` has ended. Return the output so far."""
        commands = ""
        while text not in commands:
            block = self._blocks.pop(0)
            commands = block.read_text()
            Path(f"{block}.go").touch()
            left = self._deadline - time.monotonic()
            wait_until(lambda block=block: self._has_ended(block), what=f"the end of:\n{commands}", timeout=left)
        return self._output.read_text()

    def _has_ended(self, block: Path) -> bool:
        ended = Path(f"{block}.done").exists()
        assert ended or self._process.poll() is None, f"{block.read_text()}\n{self._output.read_text()[-4000:]}"
        return ended


@contextlib.contextmanager
def page_commands(
    page: Path, directory: Path, environment: Mapping[str, str], *, home_ssh: Path, seconds: float
) -> Iterator[PageCommands]:
    """Start a shell in `directory` whose ~/.ssh is `home_ssh`. All blocks together have `seconds`. Needs root."""
    blocks = []
    for number, text in enumerate(re.findall(r"(?ms)^```sh\n(.*?)^```$", page.read_text())):
        blocks.append(directory / f"block{number}")
        blocks[-1].write_text(text)
    output = directory / "output"
    Path("~/.ssh").expanduser().mkdir(mode=0o700, exist_ok=True)
    # The new namespace has a copy of every mount, which would keep the disks of other tests busy.
    release = f"findmnt -rno TARGET -t ext4 | grep ^{shlex.quote(tempfile.gettempdir())}/ | xargs -r umount --lazy"
    mount = f'{release}; mount --bind "{home_ssh}" ~/.ssh && exec bash -c "$0" bash "$@"'
    with output.open("wb") as file:
        process = subprocess.Popen(
            ["unshare", "--mount", "bash", "-c", mount, _SHELL, *map(str, blocks)],
            cwd=directory,
            env={**os.environ, **environment},
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
    try:
        yield PageCommands(process, blocks, output, seconds)
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)  # with its background jobs
        process.wait()
