"""Read typed values from a YAML mapping, and fill in their templates.

Every invalid value raises a UsageError that says where the value is in the inventory:

    orders -> db2 -> raftctl_role: must be data, witness or async

The caller asks for each key that it knows. `done()` refuses the other keys and suggests the most similar known one.
"""

from __future__ import annotations

import difflib
import enum
import os
import re
from collections.abc import Callable, Collection, Mapping
from typing import Any, Final, NoReturn

from raftctl.durations import format_duration, parse_duration
from raftctl.errors import UsageError
from raftctl.inventory.yaml_file import Repeated, UnsafeText, VaultText
from raftctl.text_files import NOT_TEXT, SAVE_AS_UTF8

_WHOLE = re.compile(r"([+-]?[0-9](?:_?[0-9]){0,17})(?:\.0+)?|0x[0-9a-fA-F]{1,15}")
_SWITCHES = {  # as in Ansible
    **dict.fromkeys(("true", "t", "yes", "y", "on", "1"), True),
    **dict.fromkeys(("false", "f", "no", "n", "off", "0"), False),
}


SETTINGS_HINT = "correct it: docs/reference/settings.md explains all settings"
COMMENT_HINT = "in an INI section [GROUP:vars], a comment becomes part of the value: move it to a line of its own"

TEMPLATE: Final = re.compile(r"\{[{%#]")
_EXPRESSION: Final = re.compile(r"\{\{([^{}]*+)\}\}")
_VARIABLE: Final = re.compile(r"[A-Za-z_]\w*(\.[A-Za-z_]\w*|\[('[\w.-]+'|\"[\w.-]+\")\])*")
_ENVIRONMENT: Final = re.compile(r"""lookup\(\s*(['"])(?:ansible\.builtin\.)?env\1\s*,\s*(['"])(\w+)\2\s*\)""")
_NO_TEXT: Final = re.compile(rf"[{NOT_TEXT}\ud800-\udfff]")  # the environment's stray bytes become surrogates
_STEPS_MAX: Final = 300  # for one value: variables can refer to each other, and YAML aliases multiply
_STEP_LENGTH: Final = 1000  # so many characters that a template inserts count as a step
_QUOTE_HINT: Final = "put the value in quotes: without them, yes, no, on and off mean true or false"


def is_unset(value: Any) -> bool:
    """YAML reads `off` and `no` as false."""
    return value is None or value is False or value == "none"


def has_comment(value: Any) -> bool:
    return isinstance(value, str) and re.search(r"\s[#;]", value) is not None


def fault(path: tuple[str, ...], what: str, *, hint: str = SETTINGS_HINT) -> NoReturn:
    """Raise a UsageError that says what is wrong at `path`."""
    raise error_at(path, what, hint=hint)


def error_at(path: tuple[str, ...], what: str, *, hint: str = SETTINGS_HINT) -> UsageError:
    return UsageError(f"{' -> '.join(path)}: {what}", hint=hint)


def mapping(value: Any, path: tuple[str, ...]) -> Mapping[str, Any]:
    """Check that `value` is a mapping with text keys and return it.

    A key without a value (`vars:`) gives an empty mapping. Raises UsageError."""
    if value is None:
        return {}
    if isinstance(value, Repeated):
        raise value.error
    if not isinstance(value, Mapping):
        fault(path, f"must be a mapping (`key: value` lines), not {_kind(value)}")
    for key in value:
        if not isinstance(key, str):
            fault(path, f"the key {key!r} must be text", hint=f"put it in quotes: '{key}'")
    return value


class Fields:
    """The values of one mapping in the inventory, at `path`.

    Getters return their default if the key is missing or empty."""

    def __init__(
        self,
        values: Mapping[str, Any],
        path: tuple[str, ...],
        *,
        prefix: str = "",
        origins: Mapping[str, tuple[str, ...]] | None = None,
    ) -> None:
        """Use only the keys that start with `prefix`. Getters take the key without the prefix.

        `origins` maps a key to the place that defines it, such as a parent group. Error messages name that place."""
        self._values = {key.removeprefix(prefix): v for key, v in values.items() if key.startswith(prefix)}
        self._path = path
        self._prefix = prefix
        self._origins = origins or {}
        self._known: list[str] = []

    def path(self, key: str) -> tuple[str, ...]:
        name = self._prefix + key
        return (*self._origins.get(name, self._path), name)

    def fault(self, key: str, what: str, *, hint: str | None = None) -> NoReturn:
        if hint is None:
            hint = COMMENT_HINT if has_comment(self._values.get(key)) else SETTINGS_HINT
        fault(self.path(key), what, hint=hint)

    def raw(self, key: str) -> Any:
        """Return the value as YAML gives it, None if it is missing.

        Raises UsageError for values that only Ansible can read, and for bytes that are no text."""
        if (value := self.unchecked(key)) is None:
            return None
        if any(isinstance(one, str) and _NO_TEXT.search(one) for one in (value if type(value) is list else [value])):
            self.fault(key, "has bytes that are not UTF-8 text", hint=SAVE_AS_UTF8)
        if isinstance(value, str) and TEMPLATE.search(value):
            hint = "write the value itself, or use only {{ VARIABLE }} of the inventory and {{ lookup('env', 'NAME') }}"
            self.fault(key, "is a template, which raftctl does not evaluate", hint=hint)
        if isinstance(value, VaultText):
            self.fault(
                key,
                "is encrypted with Ansible Vault, which raftctl does not decrypt",
                hint="write this value unencrypted. Pass secrets in an environment variable or a file with mode 0600",
            )
        return (value.strip() or None) if isinstance(value, str) else value

    def unchecked(self, key: str) -> Any:
        """Return the value as it is written, for a caller whose errors must not show it."""
        self._known.append(key)
        if isinstance(value := self._values.get(key), Repeated):
            raise value.error
        return value

    def first_set(self, *keys: str) -> str:
        """Return the first of several spellings that has a value, else the last one."""
        return next((key for key in keys if self.raw(key) is not None), keys[-1])

    @property
    def known(self) -> list[str]:
        """The keys that getters have asked for."""
        return list(dict.fromkeys(self._known))

    def text(self, key: str, default: str, *, pattern: str = r"[^\x00-\x1f\x7f]+", form: str = "text") -> str:
        """Return a text that matches `pattern`; `form` describes it in errors.

        A number is accepted: the readers make one only of a text that it prints as, such as `zone: 1`."""
        value = self.raw(key)
        if value is None:
            return default
        if isinstance(value, int | float) and not isinstance(value, bool):
            value = str(value)
        if not isinstance(value, str) or re.fullmatch(pattern, value) is None:
            self.fault(key, f"must be {form}, not {_kind(value)}", hint=_QUOTE_HINT if type(value) is bool else None)
        return value

    def word(self, key: str, default: str, words: Collection[str]) -> str:
        return self.text(key, default, pattern="|".join(words), form=one_of(words))

    def absolute_path(self, key: str, default: str) -> str:
        return self.text(key, default, pattern=r"/[^\x00-\x1f\x7f]*", form="an absolute path")

    def integer(self, key: str, default: int, *, low: int, high: int) -> int:
        value = self.raw(key)
        if value is None:
            return default
        if isinstance(value, str | float) and (whole := _WHOLE.fullmatch(str(value))):
            value = int(whole[1]) if whole[1] else int(whole[0], 16)
        if not isinstance(value, int) or isinstance(value, bool):
            self.fault(key, f"must be a whole number, not {_kind(value)}")
        if not low <= value <= high:
            self.fault(key, f"must be {low} to {high}, not {value}")
        return value

    def port(self, key: str, default: int) -> int:
        return self.integer(key, default, low=1, high=65535)

    def boolean(self, key: str, default: bool) -> bool:
        value = self.raw(key)
        if value is None:
            return default
        if isinstance(value, str | int):
            value = _SWITCHES.get(str(value).lower(), value)
        if not isinstance(value, bool):
            self.fault(key, f"must be true or false, not {_kind(value)}")
        return value

    def duration(self, key: str, default: float, *, low: float, examples: str = "100ms, 1s, 2m or 1h") -> float:
        """Return the duration in seconds. A duration below `low` is an error."""
        value = self.raw(key)
        if value is None:
            return default
        try:
            seconds = parse_duration(value if isinstance(value, str) else "")
        except ValueError:
            self.fault(key, f"must be a duration, not {_kind(value)}", hint=f"write {examples}")
        if seconds < low:
            self.fault(key, f"must be at least {format_duration(low)}, not {value}")
        return seconds

    def choice[E: enum.StrEnum](self, key: str, default: E) -> E:
        value = self.raw(key)
        if value is None:
            return default
        kind = type(default)
        if not isinstance(value, str) or value not in [word.value for word in kind]:
            self.fault(key, f"must be {one_of([word.value for word in kind])}")
        return kind(value)

    def section(self, key: str) -> Fields:
        self._known.append(key)
        path = self.path(key)
        return Fields(mapping(self._values.get(key), path), path)

    def done(self, *, refused: Collection[str] = ()) -> None:
        """Raise UsageError for a key that no getter has asked for. The hint never suggests a `refused` key."""
        valid = [key for key in self.known if key not in refused]
        for key in self._values:
            if key not in self._known:
                self.fault(key, "is not a setting", hint=suggestion(key, valid, prefix=self._prefix))


def suggestion(word: str, known: Collection[str], *, prefix: str = "") -> str:
    """Return "did you mean ...?" if a known word is similar, else all known words."""
    near = difflib.get_close_matches(word, known, n=1)
    if near:
        return f"did you mean {prefix}{near[0]}?"
    return f"valid names: {', '.join(prefix + name for name in known)}"


def one_of(words: Collection[str]) -> str:
    *others, last = words
    return f"{', '.join(others)} or {last}" if others else last


def _kind(value: Any) -> str:
    """Describe a value for an error message. For a mapping or a list, name only the type."""
    if isinstance(value, VaultText):
        return "a value encrypted with Ansible Vault"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, Mapping):
        return "a mapping"
    if isinstance(value, list):
        return "a list"
    if value is None:
        return "nothing"
    shown = repr(value)
    return shown if len(shown) <= 40 else f"{shown[:37]}..."


# --- templates ----------------------------------------------------------------------------------------


class _Unknown(Exception):
    """Only Ansible can evaluate this."""


def filled(value: Any, variable: Callable[[str], Any]) -> Any:
    """Return `value` with its templates filled in, also inside of mappings and lists.

    It knows the simplest of Jinja: `{{ variable }}`, `{{ variable.key }}` and `{{ lookup('env', 'NAME') }}`. A value
    with any other template stays as it is, and `Fields.raw` refuses it if raftctl needs it.
    `variable` returns the value for a name, or raises KeyError."""
    if isinstance(value, int) or (isinstance(value, str) and "{" not in value):  # nearly all of a large inventory
        return value
    return _Filler(variable).try_to_fill(value)


class _Filler:
    def __init__(self, variable: Callable[[str], Any]) -> None:
        self._variable = variable
        self._steps = 0

    def try_to_fill(self, value: Any) -> Any:
        try:
            return self._fill(value)
        except _Unknown, RecursionError:
            return value

    def _fill(self, value: Any) -> Any:
        self._steps += 1
        if self._steps > _STEPS_MAX:
            raise _Unknown
        if isinstance(value, Mapping):
            return {key: self.try_to_fill(inner) for key, inner in value.items()}
        if isinstance(value, list):
            return [self.try_to_fill(inner) for inner in value]
        if not isinstance(value, str) or isinstance(value, UnsafeText):
            return value
        if whole := _EXPRESSION.fullmatch(value):
            return self._evaluate(whole[1].strip())
        if TEMPLATE.search(_EXPRESSION.sub("", value)):
            raise _Unknown
        return _EXPRESSION.sub(self._text, value)

    def _text(self, expression: re.Match[str]) -> str:
        value = self._evaluate(expression[1].strip())
        if not isinstance(value, str | int | float):
            raise _Unknown
        self._steps += len(text := str(value)) // _STEP_LENGTH
        if self._steps > _STEPS_MAX:
            raise _Unknown
        return text

    def _evaluate(self, expression: str) -> Any:
        if lookup := _ENVIRONMENT.fullmatch(expression):
            return os.environ.get(lookup[3], "")
        if not _VARIABLE.fullmatch(expression):
            raise _Unknown
        (_, name), *keys = re.findall(r"""['"]([\w.-]+)['"]|(\w+)""", expression)
        try:
            value = self._variable(name)
        except KeyError:
            raise _Unknown from None
        for quoted, plain in keys:
            if not isinstance(value, Mapping) or (quoted or plain) not in value:
                raise _Unknown
            value = value[quoted or plain]
        return self._fill(value)
