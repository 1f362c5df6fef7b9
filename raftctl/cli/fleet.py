"""What the commands for several clusters share. `client/fleet_queries.py` asks, and `fleet_changes.py` changes."""

from __future__ import annotations

import contextlib
import dataclasses
import sys
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from raftctl.cli.options import Options
from raftctl.cli.views import advised, render
from raftctl.cli.views.progress import shown
from raftctl.client.selection import is_one_name
from raftctl.errors import RaftctlError
lazy from raftctl.client.fleet_queries import ClusterAnswer, ask_at_once
lazy from raftctl.client.lookup import known_clusters


def several(options: Options) -> list[Options]:
    """Return the options for each cluster if `--cluster` matches several, and else nothing. Raises UsageError."""
    if options.cluster is None or is_one_name(options.cluster):
        return []
    found = known_clusters(options)
    return [dataclasses.replace(options, cluster=one.name, found=one) for one in found] if len(found) > 1 else []


@contextlib.contextmanager
def asking(count: int, *, in_logs: bool) -> Iterator[Callable[[int], None]]:
    """Show that many clusters are being asked. Yields a function that takes how many have answered.

    A file or pipe gets one line, and only with `in_logs`."""
    what = f"asking {count} clusters"
    with shown(lines=in_logs and not sys.stderr.isatty()) as progress:
        progress(what)
        yield lambda done: progress(f"waiting: {what}: {count - done} to go")


def ask_each[T](
    each: Sequence[Options], ask: Callable[[Options], T], seconds: float, *, at_most: int | None = None
) -> list[ClusterAnswer[T]]:
    """Ask all clusters at once, with a sign of life."""
    with asking(len(each), in_logs=True) as on_answer:
        return ask_at_once(each, ask, seconds, on_answer=on_answer, at_most=at_most)


def emit_each[T](
    each: Sequence[Options], outcomes: Sequence[ClusterAnswer[T]], value_of: Callable[[T], dict[str, Any]]
) -> None:
    """Write a list with each cluster's usual document, and the fields `cluster` and `error`."""
    documents = [
        {"cluster": one.cluster, "error": str(found.error) if found.error else None}
        | ({} if found.answer is None else value_of(found.answer))
        for one, found in zip(each, outcomes, strict=True)
    ]
    render.emit(documents, each[0].output)


def advising(one: Options) -> contextlib.AbstractContextManager[None]:
    """Let the commands that are advised in the block name this cluster, instead of the user's pattern."""
    return advised.selecting(one.inventory, one.cluster)


def say_failure(one: Options, error: RaftctlError) -> None:
    with advising(one):
        render.fail(error, about=one.cluster)


def require_all(each: Sequence[Options], errors: Sequence[RaftctlError | None], *, hint: str) -> None:
    """Print each cluster's error, and raise RaftctlError if there is one."""
    failures = {}
    for one, error in zip(each, errors, strict=True):
        if error:
            say_failure(one, error)
            failures[str(one.cluster)] = error
    if failures:
        raise failure_of(failures, len(each), hint=hint)


def failure_of(failures: dict[str, RaftctlError], count: int, *, hint: str, has_changed: bool = False) -> RaftctlError:
    """Return the error that ends the command. It has the exit code of the failures if they agree, and else 1.

    Code 2 promises that nothing has changed."""
    error = RaftctlError(f"{len(failures)} of {count} clusters failed: {', '.join(failures)}", hint=hint)
    codes = {one.exit_code for one in failures.values()}
    if len(codes) == 1 and not (has_changed and codes == {2}):
        error.exit_code = codes.pop()
    return error
