"""Read the files with secrets that an inventory names. No error here shows their content."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterator
from typing import Final

from raftctl.advice import Verbatim
from raftctl.errors import UsageError
from raftctl.inventory.fields import Fields
from raftctl.secret import Secret
from raftctl.text_files import NOT_TEXT, SAVE_AS_UTF8, decoded, within_limit

FILE_BYTES_MAX: Final = 1 << 16
# What Go's strings.TrimSpace removes. Python's `strip` removes four control characters more.
_SPACES: Final = "\t\n\v\f\r \x85\xa0\u1680\u2028\u2029\u202f\u205f\u3000" + "".join(map(chr, range(0x2000, 0x200B)))
_VARIABLE: Final = re.compile(
    r"""(?:export\s+)?(?P<name>[A-Za-z_][A-Za-z0-9_]*)\s*=
    (?:\s*(?:'(?P<single>[^']*)'|"(?P<double>(?:[^"\\]|\\.)*)"|(?P<bare>[^\s'"\u2018-\u201f][^\s'"\\]*?)))??
    ;?(?:\s+\#.*)?""",
    re.VERBOSE,
)


def secret_file(section: Fields, key: str) -> str:
    """Return the path in a setting, "" if it has none. Somebody may have written the secret itself there."""
    if (path := section.raw(key)) is not None and not str(path).startswith("/"):
        section.fault(
            key, "must be an absolute path", hint='for a file beside the inventory: "{{ inventory_dir }}/NAME"'
        )
    return section.absolute_path(key, "")


def read_private(path: str, what: str) -> str:
    """Return the text of a file that only its owner may read. `what` names it. Raises UsageError."""
    return decoded(_private_bytes(path, what))


def _private_bytes(path: str, what: str) -> bytes:
    try:
        with open(path, "rb", opener=lambda name, flags: os.open(name, flags | os.O_NONBLOCK)) as file:
            if os.fstat(file.fileno()).st_mode & 0o077:
                raise UsageError(
                    f"other users can read or change {what}", hint=Verbatim(f"chmod 600 {shlex.quote(path)}")
                )
            data = file.read(FILE_BYTES_MAX + 1) or b""
    except OSError as error:
        hint = "the file must be on this machine, not on the hosts"
        raise UsageError(f"cannot read {what}: {error.strerror}", hint=hint) from None
    return within_limit(data, FILE_BYTES_MAX, name=what)


def lines_of(path: str, what: str) -> Iterator[tuple[int, str]]:
    """Yield the lines with their numbers, except comments and empty ones. Raises UsageError."""
    for number, line in enumerate(map(str.strip, read_private(path, what).splitlines()), start=1):
        if line and not line.startswith("#"):
            if NOT_TEXT in line:
                raise UsageError(f"line {number} of {what} is not UTF-8 text", hint=SAVE_AS_UTF8)
            yield number, line


def read_password(path: str, what: str) -> Secret:
    """Return what `restic --password-file` reads: all lines, without the space around them. Raises UsageError."""
    data = _private_bytes(path, what)
    password = decoded(data).strip(_SPACES)
    if not password:
        raise UsageError(f"{what} is empty", hint="write the password into it; `openssl rand -base64 32` makes one")
    if "\0" in password or password.count(NOT_TEXT) > data.count(NOT_TEXT.encode()):  # restic takes that character too
        hint = "use a password that is text; `restic key add` gives an existing repository a second one"
        raise UsageError(f"{what} is not UTF-8 text", hint=hint)
    return Secret(password)


def read_variables(path: str, what: str) -> dict[str, Secret]:
    """Read lines of NAME=VALUE. Raises UsageError, also where a shell and systemd would read different values."""
    variables = {}
    for number, line in lines_of(path, what):
        found = _VARIABLE.fullmatch(line)
        if found is None or not re.sub(r"\s", "", line).isprintable():
            hint = "write one variable in each line; put a value with spaces, quotes or backslashes in single quotes"
            raise UsageError(f"line {number} of {what} does not have the form NAME=VALUE", hint=hint)
        text = found["double"] or found["bare"] or ""
        if re.search(r"\$[\w({]|`", re.sub(r"\\.", "", text)):
            hint = "write the value itself, in single quotes"
            raise UsageError(f"line {number} of {what} needs a shell, which raftctl does not run", hint=hint)
        variables[found["name"]] = Secret(found["single"] or re.sub(r'\\([\\"$`])', r"\1", text))
    return variables
