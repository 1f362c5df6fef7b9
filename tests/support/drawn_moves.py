"""An application's schema, its writes and its server's surroundings, drawn at random. A seed always gives the same.

Each definition computes a drawn expression of a row (id, n, s, at, day). What the source refuses is left out."""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import NamedTuple

DATABASE = "drawn"
ZONES = (
    *("Africa/Cairo", "America/Denver", "America/Sao_Paulo", "America/St_Johns", "Asia/Dubai", "Asia/Kathmandu"),
    *("Asia/Shanghai", "Asia/Tehran", "Australia/Adelaide", "Europe/Dublin", "Europe/Moscow", "Pacific/Auckland"),
)
_COLUMNS = "id INT PRIMARY KEY, n INT UNSIGNED, s VARCHAR(40), at TIMESTAMP NULL, day DATETIME"
_FIELDS = ("id", "n", "s", "at", "day")
# {n}, {s} and {t} stand for a number, a string and a time, which are drawn in turn.
# A bare quotient is missing: MySQL 9 itself assigns it to a string with fewer digits than 8.4 does.
_FORMS = {
    "n": (
        *("CONCAT({n} / 7)", "{n} DIV 3", "{n} - 50", "ROUND({n} / 3, 6)", "LENGTH({s})", "CRC32({s})", "WEEK({t})"),
        *("HOUR({t})", "TO_DAYS({t})", "UNIX_TIMESTAMP({t})", "ASCII({s})", "STRCMP({s}, 'Ä')", "{s} LIKE 'a%'"),
        *("{s} REGEXP '^[a-z]'", "BIT_COUNT({n})", "YEARWEEK({t})", "JSON_LENGTH(JSON_ARRAY({s}, {n}))"),
        "ST_X(POINT({n}, 1))",
    ),
    "s": (
        *("MD5({s})", "MD5({n})", "SHA1({s})", "SHA({s})", "SHA2({s}, 224)", "UPPER({s})", "SOUNDEX({s})"),
        *("CONCAT({s}, {n})", "{s} || 'x'", "HEX({s})", "TO_BASE64({s})", "FORMAT({n}, 2)", "DAYNAME({t})"),
        *("DATE_FORMAT({t}, '%M %H')", "HEX(AES_ENCRYPT({s}, 'key'))", "HEX(WEIGHT_STRING({s}))", "CAST({t} AS CHAR)"),
        *("CONVERT({s} USING latin1)", "REPLACE({s}, '\\\\', '/')", "JSON_QUOTE({s})", "INET_NTOA({n})"),
        *("REGEXP_REPLACE({s}, 'a', 'b')", "SUBSTRING_INDEX({s}, ' ', 1)", "{own}({s})"),
        "(SELECT GROUP_CONCAT(REPEAT(v, 700)) FROM (SELECT 'a' AS v UNION SELECT 'b') AS two) LIKE '%bbb'",
        "(SELECT LENGTH(GROUP_CONCAT(REPEAT(v, 700))) FROM (SELECT 'a' AS v UNION SELECT 'b') AS two)",
    ),
    "t": (
        *("DATE({t})", "{t} + INTERVAL {n} HOUR", "LAST_DAY({t})", "NOW()", "CURDATE()", "UTC_TIMESTAMP()"),
        *("FROM_UNIXTIME({n})", "CONVERT_TZ({t}, '+00:00', '{zone}')", "CONVERT_TZ({t}, 'SYSTEM', '+02:00')"),
        *("CONVERT_TZ({t}, '+00:00', CONCAT('{zone}'))", "CONVERT_TZ({t}, @@time_zone, '+00:00')"),
    ),
}
_MODES = (
    *("STRICT_ALL_TABLES", "STRICT_TRANS_TABLES", "PIPES_AS_CONCAT", "ANSI_QUOTES", "NO_UNSIGNED_SUBTRACTION"),
    *("NO_BACKSLASH_ESCAPES", "IGNORE_SPACE", "NO_ZERO_DATE", "ERROR_FOR_DIVISION_BY_ZERO", "ONLY_FULL_GROUP_BY"),
    *("HIGH_NOT_PRECEDENCE", "REAL_AS_FLOAT", "TIME_TRUNCATE_FRACTIONAL", "NO_AUTO_VALUE_ON_ZERO"),
)
_CHARSETS = ("utf8mb4", "utf8mb4 COLLATE utf8mb4_general_ci", "utf8mb4 COLLATE utf8mb4_bin", "utf8mb3", "latin1")
_OWN_NAMES = ("mine", "distance", "etag", "to_vector", "vector_dim")  # later series have some of them built in
_VARIABLE_NAMES = ("x", "x", "x", "qualify", "tablesample", "manual", "parallel", "library", "external", "sets")
_OLD_STATEMENTS = ("DO 1", "DO 1", "DO @@default_authentication_plugin", "DO @@version_comment", "DO BINARY 'a'")
_TABLE_OPTIONS = (
    *("", "", "ROW_FORMAT = COMPACT", "ROW_FORMAT = COMPRESSED", "PARTITION BY HASH (id) PARTITIONS 2"),
    *("TABLESPACE innodb_system", "STATS_PERSISTENT = 0", "COMMENT 'it''s'", "AUTO_INCREMENT = 500"),
)
_GLOBALS = {
    "div_precision_increment": ("9", "0"),
    "lc_time_names": ("'de_DE'",),
    "default_week_format": ("3",),
    "block_encryption_mode": ("'aes-256-ecb'",),
    "group_concat_max_len": ("100000", "100"),
    "explicit_defaults_for_timestamp": ("OFF",),
    "transaction_isolation": ("'READ-COMMITTED'",),
    "restrict_fk_on_non_standard_key": ("OFF",),
}


class Definition(NamedTuple):
    """`name` is what a refusal must say. `drop` removes it. `write`: a statement with `{values}` that runs it."""

    name: str
    create: tuple[str, ...]
    drop: tuple[str, ...]
    write: str


class Application:
    """`globals`: assignments for the source. `zones`: those that its tables have."""

    def __init__(self, seed: str) -> None:
        self._random = draw = random.Random(seed)
        self._zone = draw.choice(ZONES)
        self._own = draw.choice(_OWN_NAMES)
        self.system_zone = draw.choice(["UTC", "UTC", *draw.sample(ZONES, 2)])
        self.zones = (self._zone,) if draw.random() < 0.6 else ()
        chosen = {name: draw.choice(values) for name, values in _GLOBALS.items() if draw.random() < 0.25}
        chosen["time_zone"] = repr(draw.choice(["SYSTEM", "SYSTEM", "-03:30", *self.zones]))
        chosen["sql_mode"] = draw.choice(["DEFAULT", "DEFAULT", repr(self._mode())])
        self.globals = [f"{name} = {value}" for name, value in chosen.items()]
        self.create_database = f"CREATE DATABASE {DATABASE} CHARSET {draw.choice(_CHARSETS)}"

    def session(self) -> str:
        """Return the settings under which the next definition is created."""
        names = self._random.choice(["utf8mb4", "utf8mb4 COLLATE utf8mb4_general_ci", "latin1", "utf8mb3"])
        return f"SET sql_mode = '{self._mode()}', NAMES {names}"

    def definitions(self, count: int) -> Iterator[Definition]:
        own = f"CREATE FUNCTION {self._own}(a TEXT) RETURNS TEXT DETERMINISTIC RETURN REVERSE(a)"
        yield Definition(self._own, (own,), (), "")
        kinds = (self._column, self._column, self._trigger, self._view, self._function, self._procedure, self._other)
        for number in range(count):
            yield self._random.choice(kinds)(f"d{number}")

    def values(self, number: int) -> str:
        draw = self._random
        text = draw.choice(["a b", "Ärger", "", "x" * 40, "y" * 45, "a\\\\b", "😀", "12"])
        moment = f"'2024-{draw.randint(1, 12):02}-{draw.randint(1, 28):02} {draw.choice([0, 7, 12, 23]):02}:15:30.6'"
        return f"{number}, {draw.choice([0, 7, 49, 1000, 1700000000])}, '{text}', {moment}, {moment}"

    def _mode(self) -> str:
        return ",".join(self._random.sample(_MODES, self._random.randint(0, 3)))

    def _expression(self, prefix: str = "", kind: str = "", depth: int = 2) -> str:
        draw = self._random
        kind = kind or draw.choice("nsst")
        if not depth or (depth == 1 and draw.random() < 0.6):
            return prefix + draw.choice({"n": ["id", "n"], "s": ["s"], "t": ["at", "day"]}[kind])
        parts = {one: f"({self._expression(prefix, one, depth - 1)})" for one in "nst"}
        return draw.choice(_FORMS[kind]).format(zone=self._zone, own=self._own, **parts)

    def _table(self, name: str, more: str = "result TEXT") -> str:
        return f"CREATE TABLE {name} ({_COLUMNS}, {more}) {self._random.choice(_TABLE_OPTIONS)}"

    def _of_table(self, name: str, more: str) -> Definition:
        return Definition(name, (self._table(name, more),), (f"DROP TABLE {name}",), _insert(name))

    def _column(self, name: str) -> Definition:
        expression = self._expression()
        forms = (
            *(f"result VARCHAR(150) AS ({expression}) {how}" for how in ("STORED", "VIRTUAL", "VIRTUAL, KEY (result)")),
            f"result VARCHAR(150) DEFAULT ({expression})",
            f"CHECK (CRC32({expression}) MOD 3 > 0)",
            f"KEY ((CRC32({expression})))",
            "result DATETIME DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP",
        )
        return self._of_table(name, self._random.choice(forms))

    def _trigger(self, name: str) -> Definition:
        body = self._body(self._expression("NEW."), "SET NEW.result = {}")
        trigger = f"CREATE TRIGGER {name} BEFORE INSERT ON of_{name} FOR EACH ROW {body}"
        return Definition(name, (self._table(f"of_{name}"), trigger), (f"DROP TRIGGER {name}",), _insert(f"of_{name}"))

    def _view(self, name: str) -> Definition:
        how = self._random.choice(["", "ALGORITHM = MERGE", "SQL SECURITY INVOKER"])
        view = (
            f"CREATE {how} VIEW {name} AS SELECT {', '.join(_FIELDS)}, {self._expression()} AS computed FROM of_{name}"
        )
        return Definition(name, (self._table(f"of_{name}"), view), (f"DROP VIEW {name}",), _insert(f"of_{name}"))

    def _function(self, name: str) -> Definition:
        kind = self._random.choice(["DETERMINISTIC", "READS SQL DATA", "NO SQL", ""])
        body = self._body(self._expression("p_"), "RETURN {}")
        create = self._table(f"of_{name}"), f"CREATE FUNCTION {name}({_parameters()}) RETURNS TEXT {kind} {body}"
        write = f"INSERT INTO of_{name} (id, result) VALUES ({{number}}, {name}({{values}}))"
        return Definition(name, create, (f"DROP FUNCTION {name}",), write)

    def _procedure(self, name: str) -> Definition:
        body = self._body(self._expression("p_"), f"INSERT INTO of_{name} (id, result) VALUES (p_id, {{}})")
        create = self._table(f"of_{name}"), f"CREATE PROCEDURE {name}({_parameters()}) {body}"
        return Definition(name, create, (f"DROP PROCEDURE {name}",), f"CALL {name}({{values}})")

    def _other(self, name: str) -> Definition:
        draw = self._random
        if draw.random() < 0.3:
            body = self._body(self._expression("@"), "DO {}")
            event = f"CREATE EVENT {name} ON SCHEDULE AT '2037-01-01' {draw.choice(['', 'DISABLE'])} DO {body}"
            return Definition(name, (event,), (f"DROP EVENT {name}",), "")
        forms = (
            "serial DOUBLE AUTO_INCREMENT, KEY (serial)",
            f"k INT DEFAULT 1, KEY (k), FOREIGN KEY (id) REFERENCES {name} (k)",
            "created TIMESTAMP DEFAULT CURRENT_TIMESTAMP, zero DATE DEFAULT '0000-00-00'",
            "padded INT(4) ZEROFILL DEFAULT 7, f FLOAT(7, 3) DEFAULT 1.5, y YEAR DEFAULT 2001",
            "FULLTEXT (s)",
            "wide CHAR(255) CHARSET utf32 DEFAULT 'a', KEY (wide(100))",
        )
        return self._of_table(name, draw.choice(forms))

    def _body(self, expression: str, use: str) -> str:
        draw = self._random
        variable = draw.choice(_VARIABLE_NAMES)
        steps = f"DECLARE {variable} TEXT", draw.choice(_OLD_STATEMENTS), f"SET {variable} = {expression}"
        return f"BEGIN {'; '.join(steps)}; {use.format(variable)}; END"


def _insert(table: str) -> str:
    return f"INSERT INTO {table} ({', '.join(_FIELDS)}) VALUES ({{values}})"


def _parameters() -> str:
    return "p_id INT, p_n INT UNSIGNED, p_s TEXT, p_at DATETIME, p_day DATETIME"
