"""Whether a member's global variables give an application's sessions the same results as the source's do. No I/O."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Final, NamedTuple

from raftctl.mysql.sources.differences import Difference
from raftctl.mysql.sources.expressions import STATEMENT, Definition, Expressions, names


def _has(*words: str) -> Callable[[Definition], bool]:
    return lambda definition: not definition.words.isdisjoint(words)


def _counts_weeks(definition: Definition) -> bool:
    return any(call.name == "WEEK" and len(call.arguments) == 1 for call in definition.calls)


def _names_days(definition: Definition) -> bool:
    formats = (call.arguments[-1] for call in definition.calls if call.name == "DATE_FORMAT" and call.arguments)
    may_name = (re.search(r"%[abMW]", one) or not re.fullmatch(r"\w*\s*'[^']*'", one) for one in formats)
    return any(may_name) or any(call.name in ("DAYNAME", "MONTHNAME") for call in definition.calls)


def _calls_itself(definition: Definition) -> bool:
    return definition.program.kind == "procedure" and {"CALL", definition.program.name.upper()} <= definition.words


class _Effect(NamedTuple):
    """`concerns`: whether a definition's results depend on the variable.

    `is_limit`: a higher value does no harm, unless the limit `cuts_off` a definition's result.
    `needs_user`: without such a definition, the variable has no effect."""

    concerns: Callable[[Definition], bool] = _has()
    is_limit: bool = False
    cuts_off: bool = False
    needs_user: bool = False


_OF_FULL_TEXT: Final = ("innodb_ft_min_token_size", "innodb_ft_max_token_size", "innodb_ft_enable_stopword")
_USED_BY_APPLIERS: Final = ("div_precision_increment", "block_encryption_mode")  # no row event carries them
# A program keeps the sql_mode of its creation, but takes all others from its caller.
_EFFECTS: Final = {
    **dict.fromkeys(("sql_mode", "autocommit", "transaction_isolation", "foreign_key_checks"), _Effect()),
    **dict.fromkeys(("explicit_defaults_for_timestamp", "sql_safe_updates", "sql_auto_is_null"), _Effect()),
    **dict.fromkeys((*_OF_FULL_TEXT, "ngram_token_size"), _Effect(_has("FULLTEXT"), needs_user=True)),
    "div_precision_increment": _Effect(_has("/", "AVG")),
    "default_week_format": _Effect(_counts_weeks),
    "lc_time_names": _Effect(_names_days),
    "block_encryption_mode": _Effect(_has("AES_ENCRYPT", "AES_DECRYPT")),
    "group_concat_max_len": _Effect(_has("GROUP_CONCAT"), is_limit=True, cuts_off=True),
    "cte_max_recursion_depth": _Effect(_has("RECURSIVE"), is_limit=True),
    "max_sp_recursion_depth": _Effect(_calls_itself, is_limit=True),
}


def variable_differences(
    found: Expressions, source: Mapping[str, str], member: Mapping[str, str], changed: Collection[str]
) -> Iterator[Difference]:
    """An application may set each of these for its sessions. So only a definition that depends on one is certain.

    `changed`: the member's variables that were set since its mysqld started. Its appliers keep the value that they
    began with, and would stop at a CHECK constraint, or compute another index."""
    for name, effect in _EFFECTS.items():
        there, here = source.get(name), member.get(name)
        if there is None or here is None or (there == here and name not in changed):
            continue
        # A definition that names the variable sets it for itself.
        users = [one for one in found.definitions if effect.concerns(one) and name.upper() not in one.words]
        is_as_good = _is_as_good(there, here, effect, is_used=bool(users))
        tables = [one for one in users if one.program.kind == "table" and name in _USED_BY_APPLIERS]
        if is_as_good and tables:
            what = f"{name} was changed while mysqld ran, and replication goes on with the earlier value"
            yield Difference(what, "Run `raftctl restart`", names(tables), is_certain=True)
        elif not is_as_good and (users or not effect.needs_user):
            what = f"{name} is {there or 'empty'} on the source, but {here or 'empty'} here"
            fix = f"Run `raftctl config set {shlex.quote(f'mysqld.{name}={there}')}`"
            fix += ", then `raftctl restart`" if tables else ""
            yield Difference(what, fix, names(users), is_certain=any(map(_runs, users)))


def _runs(definition: Definition) -> bool:
    return definition.program.kind != STATEMENT and not definition.program.is_off


def _is_as_good(there: str, here: str, effect: _Effect, *, is_used: bool) -> bool:
    if effect.is_limit and not (effect.cuts_off and is_used):
        return int(here) >= int(there)
    return set(there.split(",")) - {"NO_AUTO_CREATE_USER"} == set(here.split(","))  # a mode that only 5.7 has
