"""Which tables a server's replication filters drop. What they drop is no difference. No I/O."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable

from raftctl.mysql.table_definitions import TableName


def may_drop(filters: Iterable[str], table: TableName) -> bool:
    """`filters`: each as `option = rule`. MySQL decides by the database first, and then by the table.

    Case is ignored, as with lower_case_table_names, unless that would let a table through."""
    rules = defaultdict[str, list[str]](list)
    for option, _, rule in (one.partition(" = ") for one in filters):
        rules[option.lower().replace("-", "_").removeprefix("replicate_")].append(rule.replace("`", ""))
    if rules["rewrite_db"] or rules["ignore_server_ids"]:
        return True
    for wanted, unwanted in (("binlog_do_db", "binlog_ignore_db"), ("do_db", "ignore_db")):
        is_unwanted = table.database.lower() in map(str.lower, rules[unwanted])
        if table.database not in rules[wanted] if rules[wanted] else is_unwanted:
            return True
    name = f"{table.database}.{table.table}"
    if name in rules["do_table"]:
        return False
    if name.lower() in map(str.lower, rules["ignore_table"]):
        return True
    if any(_is_like(name, rule) for rule in rules["wild_do_table"]):
        return False
    is_unwanted = any(_is_like(name.lower(), rule.lower()) for rule in rules["wild_ignore_table"])
    return is_unwanted or bool(rules["do_table"] or rules["wild_do_table"])


def _is_like(name: str, pattern: str) -> bool:
    parts = re.findall(r"\\.|.", pattern, re.DOTALL)
    regex = "".join({"%": ".*", "_": "."}.get(part) or re.escape(part[-1]) for part in parts)
    return re.fullmatch(regex, name, re.DOTALL) is not None
