"""Whether a member's global variables give an application's sessions the same results as the source's do. No I/O."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from raftctl.mysql.sources.differences import Difference, Kind
from raftctl.mysql.sources.expressions import STATEMENT, Expressions


class _Effect(NamedTuple):
    """`words`: what a definition has if its results depend on the variable. `is_limit`: a higher value does no harm.

    `needs_user`: without such a definition, the variable has no effect."""

    words: tuple[str, ...] = ()
    is_limit: bool = False
    needs_user: bool = False


_OF_FULL_TEXT: Final = ("innodb_ft_min_token_size", "innodb_ft_max_token_size", "innodb_ft_enable_stopword")
# A program keeps the sql_mode of its creation, but takes all others from its caller.
_EFFECTS: Final = {
    **dict.fromkeys(("sql_mode", "autocommit", "transaction_isolation", "foreign_key_checks"), _Effect()),
    **dict.fromkeys(("explicit_defaults_for_timestamp", "sql_safe_updates", "sql_auto_is_null"), _Effect()),
    **dict.fromkeys((*_OF_FULL_TEXT, "ngram_token_size"), _Effect(("FULLTEXT",), needs_user=True)),
    "div_precision_increment": _Effect(("/", "AVG")),
    "default_week_format": _Effect(("WEEK",)),
    "lc_time_names": _Effect(("DAYNAME", "MONTHNAME", "DATE_FORMAT")),
    "block_encryption_mode": _Effect(("AES_ENCRYPT", "AES_DECRYPT")),
    "group_concat_max_len": _Effect(("GROUP_CONCAT",), is_limit=True),
    "cte_max_recursion_depth": _Effect(("RECURSIVE",), is_limit=True),
    "max_sp_recursion_depth": _Effect(("CALL",), is_limit=True),
}


def variable_differences(
    found: Expressions, source: Mapping[str, str], member: Mapping[str, str]
) -> Iterator[Difference]:
    """An application may set each of these for its sessions. So only a definition that depends on one is certain."""
    for name, effect in _EFFECTS.items():
        there, here = source.get(name), member.get(name)
        if there is None or here is None or _is_as_good(there, here, effect):
            continue
        users = [one for one in found.definitions if not one.words.isdisjoint(effect.words)]
        if users or not effect.needs_user:
            yield Difference(
                Kind.VARIABLE,
                f"{name} is {there or 'empty'} on the source, but {here or 'empty'} here",
                f"Run `raftctl config set {shlex.quote(f'mysqld.{name}={there}')}`",
                tuple(sorted(set(map(str, users)))),
                is_certain=any(one.program.kind != STATEMENT and not one.program.is_off for one in users),
            )


def _is_as_good(there: str, here: str, effect: _Effect) -> bool:
    if effect.is_limit:
        return int(here) >= int(there)
    return set(there.split(",")) - {"NO_AUTO_CREATE_USER"} == set(here.split(","))  # a mode that only 5.7 has
