"""Fill in the simplest Jinja templates: `{{ variable }}`, `{{ variable.key }}` and `{{ lookup('env', 'NAME') }}`.

A value with any other template stays as it is, and `Fields.raw` refuses it if raftctl needs it."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from typing import Any, Final

from raftctl.inventory.yaml_file import UnsafeText

TEMPLATE: Final = re.compile(r"\{[{%#]")
_EXPRESSION: Final = re.compile(r"\{\{\s*([^{}]*?)\s*\}\}")
_VARIABLE: Final = re.compile(r"[A-Za-z_]\w*(\.[A-Za-z_]\w*|\[('[\w.-]+'|\"[\w.-]+\")\])*")
_ENVIRONMENT: Final = re.compile(r"""lookup\(\s*(['"])(?:ansible\.builtin\.)?env\1\s*,\s*(['"])(\w+)\2\s*\)""")
_STEPS_MAX: Final = 300  # for one value: variables can refer to each other, and YAML aliases multiply


class _Unknown(Exception):
    """Only Ansible can evaluate this."""


def filled(value: Any, variables: Mapping[str, Any]) -> Any:
    """Return `value` with its templates filled in, also inside of mappings and lists."""
    return _Filler(variables).try_to_fill(value)


class _Filler:
    def __init__(self, variables: Mapping[str, Any]) -> None:
        self._variables = variables
        self._steps = 0

    def try_to_fill(self, value: Any) -> Any:
        try:
            return self._fill(value)
        except (_Unknown, RecursionError):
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
            return self._evaluate(whole[1])
        if TEMPLATE.search(_EXPRESSION.sub("", value)):
            raise _Unknown
        return _EXPRESSION.sub(self._text, value)

    def _text(self, expression: re.Match[str]) -> str:
        value = self._evaluate(expression[1])
        if not isinstance(value, str | int | float):
            raise _Unknown
        return str(value)

    def _evaluate(self, expression: str) -> Any:
        if lookup := _ENVIRONMENT.fullmatch(expression):
            return os.environ.get(lookup[3], "")
        if not _VARIABLE.fullmatch(expression):
            raise _Unknown
        value: Any = self._variables
        for quoted, plain in re.findall(r"""['"]([\w.-]+)['"]|(\w+)""", expression):
            if not isinstance(value, Mapping) or (quoted or plain) not in value:
                raise _Unknown
            value = value[quoted or plain]
        return self._fill(value)
