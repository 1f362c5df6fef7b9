"""One spelling for the expressions in a table's definition. Pure.

MySQL keeps an expression as it has printed it, and prints it again at each ALTER TABLE. The text depends on:

- the session's ANSI_QUOTES and sql_quote_show_create, for the quotes around a name;
- the client's character set, with which each string is marked;
- the series of MySQL, for `utf8` and for the word before a date or time;
- whether the table has been altered or copied, for the case of a name, for the constants of comparisons, and for
  `x between 5 and 5`, which becomes `x = 5`."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection
from typing import Final

from raftctl.mysql.table_definitions import shown

_TOKEN: Final = re.compile(
    r"""(?:_[a-z0-9]+|DATE|TIME|TIMESTAMP)?(?P<string>'(?:[^'\\]|\\.|'')*')
      | (?P<name>`(?:[^`]|``)*` | "(?:[^"]|"")*")
      | (?P<operator>[ ](?:<=>|<>|[<>]=?|=|(?:not[ ])?between|and)[ ] | ,)
      | [\w$]+ | .""",
    re.VERBOSE | re.DOTALL,
)
_PLAIN_STRING: Final = re.compile(r"'[\w .:/+-]*'", re.ASCII)
_NUMBER: Final = re.compile(r"(?<![\w.])\d+(?:\.\d+)?(?:e[+-]?\d+)?(?![\w.])", re.ASCII)
_ARITHMETIC: Final = re.compile(r"(?:[\w ,()+*%]|/(?!\*)|-(?!-))+", re.ASCII)
_HARMLESS: Final = {
    *("pow", "abs", "floor", "ceiling", "round", "div", "concat", "to_days", "makedate", "maketime"),
    *("cast", "as", "signed", "unsigned", "decimal", "date", "time", "datetime", "true", "false"),
    *("interval", "year", "month", "week", "day", "hour", "minute", "second"),
}


def normalized(expression: str) -> str:
    return _TOKEN.sub(_token, expression)


def _token(found: re.Match[str]) -> str:
    if found["string"]:
        return found["string"]
    text = found[0].lower()
    if found["name"]:
        text = shown(text[1:-1].replace(text[0] * 2, text[0]))
    return re.sub(r"^utf8(?=$|_)", "utf8mb3", text)


def is_constant(side: str, columns: Collection[str]) -> bool:
    """Whether the server may evaluate `side`: it has only numbers, times and harmless functions, and no column.

    Users write these expressions, and name the columns. So this allows no quoting, comment or qualified name."""
    rest = _NUMBER.sub("0", _PLAIN_STRING.sub("0", side))
    words = set(re.findall(r"\b\w+\b(?!\()", rest))
    has_column = any(name in words if re.fullmatch(r"\w+", name) else name in side for name in columns)
    is_harmless = _ARITHMETIC.fullmatch(rest) and set(re.findall(r"\w+", rest)) <= {"0", *_HARMLESS}
    return bool(is_harmless) and not has_column


def with_compared(expression: str, convert: Callable[[str, str], str]) -> str:
    """Replace each side of each comparison by `convert(the side, the other side)`, and a range of one value by `=`.

    MySQL prints a comparison in parentheses of its own. Each level here alternates between operands and operators."""
    levels = [[""]]
    for found in _TOKEN.finditer(expression):
        if found[0] == "(":
            levels.append([""])
        elif found[0] == ")" and len(levels) > 1:
            parts = levels.pop()
            for one, other in _compared(parts, function=levels[-1][-1]):
                parts[one] = convert(parts[one], parts[other])
            if parts[1::2] == [" between ", " and "] and parts[2] == parts[4]:
                parts = [parts[0], " = ", parts[2]]
            levels[-1][-1] += f"({''.join(parts)})"
        elif found["operator"]:
            levels[-1] += [found[0], ""]
        else:
            levels[-1][-1] += found[0]
    return "(".join(map("".join, levels))


def _compared(parts: list[str], function: str) -> list[tuple[int, int]]:
    match [operator.strip() for operator in parts[1::2]]:
        case ["between" | "not between", "and"]:
            return [(2, 0), (4, 0)]
        case [operator] if operator[0] in "<=>" or function.endswith("nullif"):
            return [(0, 2), (2, 0)]
        case _:
            return []
