"""Send messages to URLs, through a short-lived process. URLs reach it through a pipe."""

from __future__ import annotations

import contextlib
import json
import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence

from raftctl.controller.notifications import apprise_process
from raftctl.notifications import wording
from raftctl.notifications.model import Message
from raftctl.secret import Secret

Job = tuple[Secret, Message | None]  # without a message, the URL is only checked


def send(jobs: Sequence[Job]) -> Iterator[tuple[int, str | None]]:
    """Yield the position and the error of each job as soon as it ends. Blocks, and never raises."""
    request = [{"url": url.reveal(), "letter": _letter(message) if message else None} for url, message in jobs]
    left = set(range(len(jobs)))
    command = [sys.executable, "-P", "-m", apprise_process.__name__]
    try:
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as run:
            assert run.stdin is not None
            assert run.stdout is not None
            with contextlib.suppress(BrokenPipeError), run.stdin:
                run.stdin.write(json.dumps(request).encode())
            for line in run.stdout:  # the process ends itself at its deadline
                with contextlib.suppress(ValueError, TypeError, KeyError):  # a plugin has printed something
                    number, error = json.loads(line)
                    left.remove(number)
                    yield number, error
        why = f"Apprise ended without a result (exit status {run.returncode})"
        if run.returncode == -signal.SIGALRM:
            why = f"no answer within {apprise_process.DEADLINE_SECONDS} s"
    except OSError as failure:
        why = f"cannot start Apprise: {failure.strerror}"
    yield from ((number, why) for number in sorted(left))


def send_to_all(urls: Sequence[Secret], message: Message | None) -> list[str | None]:
    """Return the error of each URL."""
    errors = dict(send([(url, message) for url in urls])) if urls else {}
    return [errors[number] for number in range(len(urls))]


def _letter(message: Message) -> dict[str, object]:
    return {
        "id": message.id,
        "severity": message.severity or "resolved",
        "title": wording.title(message),
        "body": wording.body(message),
        "events": message.documents(),
    }
