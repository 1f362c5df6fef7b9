"""What other hosts and people may learn of an error that has stopped an applier.

MySQL's own text quotes rows, statements and password hashes, so it stays in the error log on its host.
`error_texts.py` takes these parts from it."""

from __future__ import annotations

import msgspec


class ApplierFailure(msgspec.Struct, frozen=True):
    """A text is "" if it is unknown.

    `meaning`: raftctl's own words for the error's number.
    `is_in_statement`: the event is a statement, not a change of rows.
    `statement`: its first keywords, such as ALTER TABLE."""

    code: int
    meaning: str = ""
    gtid: str = ""
    table: str = ""
    is_in_statement: bool = False
    statement: str = ""

    def __str__(self) -> str:
        places = {"in": self.statement, "on the table": self.table, "at the GTID": self.gtid}
        words = [self.meaning or "an error", *(f"{label} {place}" for label, place in places.items() if place)]
        return " ".join([*words, *([f"(MySQL error {self.code})"] if self.code else [])])
