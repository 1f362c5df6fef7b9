"""Turn errors into lines on stderr and exit codes.

0  done
1  refused or failed
2  bad usage or inventory
3  no quorum, or nothing reachable
"""

from __future__ import annotations

import errno
import os
import sys
import traceback
from collections.abc import Callable

from raftctl.errors import RaftctlError
lazy from raftctl.cli.views import render
lazy from raftctl.mysql import full_texts

_NO_ROOM = (errno.ENOSPC, errno.EDQUOT, errno.EROFS)


def run_and_exit(command: Callable[[], object]) -> None:
    """Run `command` and exit with an error code if it fails.

    Errors are lines on stderr. The traceback is shown only with -v."""
    verbose = not {"-v", "--verbose"}.isdisjoint(sys.argv[1:])
    if verbose:
        full_texts.keep_in(None)
    try:
        command()
    except BrokenPipeError:  # the reader, such as `head`, has closed the pipe
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        sys.exit(1)
    except Exception as error:  # noqa: BLE001  outermost edge: a bug must not show a traceback to an operator
        if verbose:
            traceback.print_exc()
        _fail(error if isinstance(error, RaftctlError) else _unexpected(error))


def _unexpected(error: Exception) -> RaftctlError:
    if isinstance(error, OSError) and error.errno in _NO_ROOM:
        what = f"cannot write {error.filename or 'the output'}: {error.strerror}"
        fix = "make the file system writable" if error.errno == errno.EROFS else "free some disk space"
        return RaftctlError(what, hint=f"{fix}, then run the command again")
    if isinstance(error, PermissionError) and error.filename:
        what = f"cannot use {error.filename}: {error.strerror}"
        return RaftctlError(what, hint="run the command as another user, or correct the permissions")
    return RaftctlError(
        "internal error", causes=[repr(error)], hint="run the command again with -v and report its output"
    )


def _fail(error: RaftctlError) -> None:
    render.fail(error)
    sys.exit(error.exit_code)
