"""Read YAML as it was typed, and within the limits.

PyYAML parses, and this module builds the values from its events. PyYAML's own constructor would read `1.10` as 1.1 and
`+10:00` as 600, silently keep the last of two equal keys, and need a kilobyte of memory for each value."""

from __future__ import annotations

import contextlib
import enum
import re
from collections.abc import Callable, Mapping
from typing import Any, Final, NoReturn

import yaml

from raftctl.errors import UsageError
from raftctl.inventory.limits import (
    DEPTH_MAX,
    EXPANDED_BYTES_MAX,
    FILE_BYTES_MAX,
    SPLIT_HINT,
    VALUE_BYTES,
    VALUES_MAX,
)
from raftctl.text_files import LimitError, decoded, within_limit

_EXPLAINED_MAX: Final = 1 << 18  # characters; the parser in Python reads about 200 kB a second
_TAG: Final = "tag:yaml.org,2002:"
_MERGE: Final = object()  # the key `<<`
_WORDS: Final[dict[str, bool | None]] = {
    spelling: value
    for words, value in (("yes true on", True), ("no false off", False), ("null ~ ", None))
    for word in words.split(" ")
    for spelling in (word, word.title(), word.upper())
}
_NUMBER: Final = re.compile(r"-?[0-9]{1,30}(\.[0-9]{1,30})?")
_SCALARS: Final = yaml.SafeLoader("")  # for the types that `_Builder` leaves to PyYAML
# PyYAML's scalar constructors raise these for `!!int 0x_`, numbers of 5,000 digits, `!!bool maybe`.
_BAD_VALUE: Final = (ValueError, LookupError, OverflowError, AttributeError, TypeError)


class VaultText:
    """A value encrypted by Ansible Vault (`!vault |`). raftctl does not decrypt it."""

    def __repr__(self) -> str:
        return "<encrypted by Ansible Vault>"


class UnsafeText(str):
    """Text that Ansible does not evaluate as a template (`!unsafe`)."""

    __slots__ = ()


class Repeated:
    """The `values` of a key that a mapping has twice. Whoever needs the value raises `error`."""

    def __init__(self, error: UsageError, *values: Any) -> None:
        self.error, self.values = error, list(values)


class Repeats(enum.Enum):
    """What happens to a key that a mapping has twice."""

    REFUSED = enum.auto()
    MARKED = enum.auto()  # its value is a `Repeated`
    LAST_WINS = enum.auto()  # as in Ansible


def as_typed(text: str) -> int | float | str:
    """Return a number only if it prints as `text` again. So `1.10`, `01` and `14:30` stay text."""
    if (found := _NUMBER.fullmatch(text)) is None:
        return text
    number = float(text) if found[1] else int(text)
    return number if str(number) == text else text


def parse_yaml(data: bytes, *, name: str, repeats: Repeats = Repeats.REFUSED, is_generated: bool = False) -> Any:
    """Like `parse_text`, for the content of a file."""
    text = decoded(within_limit(data, FILE_BYTES_MAX, name=name))
    return parse_text(text, name=name, repeats=repeats, is_generated=is_generated)


def parse_text(text: str, *, name: str, repeats: Repeats = Repeats.REFUSED, is_generated: bool = False) -> Any:
    """Return the document in `text`, None if it is empty. Keys are always text. Raises UsageError.

    `name` is the file name for errors. `is_generated`: PyYAML has written the file, so its numbers are YAML's."""

    def parsed(parser: Any) -> Any:
        try:
            return _Builder(parser(text).get_event, name, repeats, _resolved if is_generated else as_typed).document()
        except yaml.MarkedYAMLError as error:
            if "nesting depth" in str(error.problem):  # libyaml reads ahead, and has a higher limit of its own
                raise _too_deep(name, error.problem_mark) from None
            raise

    try:
        if yaml.__with_libyaml__:
            if len(text) > _EXPLAINED_MAX:
                return parsed(yaml.CSafeLoader)
            with contextlib.suppress(yaml.YAMLError):  # the other parser accepts more, and explains errors better
                return parsed(yaml.CSafeLoader)
        return parsed(yaml.SafeLoader)
    except yaml.MarkedYAMLError as error:
        hint = "check the indentation, colons and quotes there"
        if "\N{NO-BREAK SPACE}" in text:
            hint += "; the text also contains a no-break space (U+00A0), which YAML does not take for a space"
        parts = [part for part in (error.context, error.problem) if part and not part.startswith("while ")]
        where = _place(name, error.problem_mark or error.context_mark)
        raise UsageError(f"{where}: {', '.join(parts)}", hint=hint) from None
    except yaml.reader.ReaderError as error:
        raise UsageError(
            f"{name} contains a character that YAML does not allow: {error.reason}", hint="save it as text in UTF-8"
        ) from None
    except ValueError:  # of the parser in Python, for an escape beyond Unicode
        raise UsageError(f"{name} contains an invalid escape sequence") from None


def _place(name: str, mark: Any) -> str:
    return f"{name}: line {mark.line + 1}, column {mark.column + 1}" if mark else name


def _too_deep(name: str, mark: Any) -> LimitError:
    what = f"{_place(name, mark)}: is nested too deeply: more than {DEPTH_MAX} levels"
    return LimitError(what, hint="check the brackets and aliases")


def _resolved(text: str) -> Any:
    tag = _SCALARS.resolve(yaml.ScalarNode, text, (True, False))
    return _constructed(tag, text) if tag in (f"{_TAG}int", f"{_TAG}float") else text


def _constructed(tag: str, text: str) -> Any:
    return _SCALARS.yaml_constructors[tag](_SCALARS, yaml.ScalarNode(tag, text))


class _Builder:
    """Builds one document. An alias shares its anchor's value, but counts as a copy: later steps may walk it."""

    def __init__(self, next_event: Callable[[], Any], name: str, repeats: Repeats, plain: Callable[[str], Any]) -> None:
        self._next, self._name, self._repeats, self._plain = next_event, name, repeats, plain
        self._anchors: dict[str, tuple[Any, int, int] | None] = {}  # value, bytes and height; None until its end
        self._values = self._bytes = self._deepest = 0

    def document(self) -> Any:
        self._next()
        if type(self._next()) is yaml.StreamEndEvent:
            return None
        value = self._value(self._next(), 0)
        self._next()
        if type(event := self._next()) is not yaml.StreamEndEvent:
            self._refuse(event, "expected a single document in the stream, but found another document")
        return value

    def _value(self, event: Any, depth: int, *, is_key: bool = False) -> Any:
        self._values += 1
        if self._values > VALUES_MAX:
            raise LimitError(f"{self._name} has more than {VALUES_MAX:,} keys and values", hint=SPLIT_HINT)
        kind, anchor = type(event), event.anchor
        if kind is yaml.AliasEvent:
            return self._alias(event, depth)
        if anchor is None:
            return self._scalar(event, is_key) if kind is yaml.ScalarEvent else self._collection(event, depth + 1)
        self._values += 1  # an anchor costs as much as a value
        before, deepest, self._deepest, self._anchors[anchor] = self._bytes, self._deepest, depth, None
        value = self._scalar(event, is_key) if kind is yaml.ScalarEvent else self._collection(event, depth + 1)
        self._anchors[anchor] = (value, self._bytes - before, self._deepest - depth)
        self._deepest = max(deepest, self._deepest)
        return value

    def _alias(self, event: Any, depth: int) -> Any:
        if (found := self._anchors.get(event.anchor)) is None:
            what = "an alias inside of its own anchor" if event.anchor in self._anchors else "undefined alias"
            self._refuse(event, f"found {what} {event.anchor!r}")
        value, size, height = found
        self._reach(event, depth + height)
        self._bytes += size
        if self._bytes > EXPANDED_BYTES_MAX:
            what = f"with its aliases written out, the file is larger than {EXPANDED_BYTES_MAX // 10**6} MB"
            hint = "look for aliases that repeat other aliases, and set what many hosts share in the vars of a group"
            raise LimitError(f"{_place(self._name, event.start_mark)}: {what}", hint=hint)
        return value

    def _reach(self, event: Any, depth: int) -> None:
        if depth > DEPTH_MAX:
            raise _too_deep(self._name, event.start_mark)
        self._deepest = max(self._deepest, depth)

    def _scalar(self, event: Any, is_key: bool) -> Any:
        text, tag = event.value, event.tag
        self._bytes += VALUE_BYTES + len(text)
        if is_key:
            return _MERGE if text == "<<" and event.implicit[0] else text
        if event.implicit[0]:  # neither quotes nor a tag
            return _WORDS[text] if text in _WORDS else self._plain(text)
        if tag in (None, "!", f"{_TAG}str"):
            return text
        if tag == "!unsafe":
            return UnsafeText(text)
        if tag in ("!vault", "!vault-encrypted"):
            return VaultText()
        if tag.removeprefix(_TAG) not in ("int", "float", "bool", "null", "binary", "timestamp"):
            self._refuse(event, f"found the unknown tag {tag!r}")
        with contextlib.suppress(*_BAD_VALUE, yaml.YAMLError):
            if tag == f"{_TAG}binary" or len(text) < 100:  # a long `!!int 1:1:1...` takes quadratic time
                return _constructed(tag, text)
        return self._refuse(event, f"found an invalid value for the tag {tag!r}")

    def _collection(self, start: Any, depth: int) -> Any:
        if depth > self._deepest:
            self._reach(start, depth)
        self._bytes += VALUE_BYTES
        if start.tag and start.tag.removeprefix(_TAG) not in ("!", "!unsafe", "map", "seq", "set", "omap", "pairs"):
            self._refuse(start, f"found the unknown tag {start.tag!r}")
        if type(start) is yaml.MappingStartEvent:
            return self._mapping(depth)
        items = []
        while type(event := self._next()) is not yaml.SequenceEndEvent:
            items.append(self._value(event, depth))
        return items

    def _mapping(self, depth: int) -> dict[str, Any]:
        own: dict[str, Any] = {}
        merged: dict[str, Any] = {}
        while type(event := self._next()) is not yaml.MappingEndEvent:
            key, value = self._value(event, depth, is_key=True), self._value(self._next(), depth)
            if key is _MERGE:
                for one in reversed(value) if isinstance(value, list) else [value]:
                    if not isinstance(one, Mapping):
                        self._refuse(event, "expected a mapping or a list of mappings after <<")
                    merged |= one
            elif not isinstance(key, str):
                self._refuse(event, "a key must be text")
            else:
                own[key] = self._again(event, key, own[key], value) if key in own else value
        return merged | own if merged else own

    def _again(self, event: Any, key: str, earlier: Any, value: Any) -> Any:
        if self._repeats is Repeats.LAST_WINS:
            return value
        if isinstance(earlier, Repeated):
            earlier.values.append(value)
            return earlier
        what = f"{_place(self._name, event.start_mark)}: the key {key!r} is defined twice"
        error = UsageError(what, hint="keep one of them")
        if self._repeats is Repeats.REFUSED:
            raise error
        return Repeated(error, earlier, value)

    def _refuse(self, event: Any, what: str) -> NoReturn:
        raise UsageError(f"{_place(self._name, event.start_mark)}: {what}", hint="correct the YAML there")
