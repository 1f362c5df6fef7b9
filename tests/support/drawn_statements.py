"""Random statements under random session settings, for a replay to repeat. A seed always gives the same ones."""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import NamedTuple

# `default_storage_engine` is missing: the binary log does not show it, and docs/reference/backups.md says so.
SETTINGS = {
    "binlog_format": ("STATEMENT", "MIXED"),
    "binlog_row_image": ("MINIMAL", "NOBLOB"),
    "binlog_row_value_options": ("PARTIAL_JSON",),
    "binlog_transaction_compression": ("ON",),
    "binlog_rows_query_log_events": ("ON",),
    "div_precision_increment": ("0", "12"),
    "default_week_format": ("3",),
    "block_encryption_mode": ("'aes-256-ecb'",),
    "group_concat_max_len": ("4",),
    "time_zone": ("'+05:30'", "'-11:00'"),
    "timestamp": ("1234567890.5",),
    "lc_time_names": ("de_DE",),
    "sql_mode": ("''", "'ANSI,NO_BACKSLASH_ESCAPES'", "'TIME_TRUNCATE_FRACTIONAL,NO_AUTO_VALUE_ON_ZERO'"),
    "auto_increment_increment": ("7",),
    "explicit_defaults_for_timestamp": ("OFF",),
    "foreign_key_checks": ("OFF",),
    "unique_checks": ("OFF",),
    "innodb_strict_mode": ("OFF",),
    "character_set_client": ("latin1", "gbk"),
    "collation_connection": ("latin1_german2_ci", "binary"),
    "default_collation_for_utf8mb4": ("utf8mb4_general_ci",),
}
# With `binlog_format = ROW`, none of these may cost a base backup.
ORDINARY = (
    "UPDATE a SET v = UUID()",
    "UPDATE a SET v = CONCAT(RAND(), SYSDATE(6), @@server_uuid)",
    "UPDATE a SET v = id / 7, j = JSON_SET(j, '$.k', 2)",
    "UPDATE a SET v = REPEAT(UUID(), 5) ORDER BY RAND() LIMIT 2",
    "INSERT INTO a (id, v) SELECT 9, GROUP_CONCAT(v) FROM a",
    "DELETE FROM a WHERE WEEK(at) = 0",
    "CREATE TRIGGER g BEFORE INSERT ON a FOR EACH ROW SET NEW.v = UUID(); INSERT INTO a (id) VALUES (9)",
    "CREATE FUNCTION f() RETURNS INT DETERMINISTIC BEGIN UPDATE a SET v = UUID();RETURN 1;END; DO f()",
    "CREATE TABLE b AS SELECT UUID() AS u, id / 7 AS part FROM a",
    "CREATE TABLE b (id SERIAL, u CHAR(36) DEFAULT (UUID()), at TIMESTAMP); INSERT INTO b () VALUES (), ()",
    "CREATE TABLE b (id INT, u CHAR(36)) ENGINE = MyISAM; INSERT INTO b SELECT id, UUID() FROM a; REPAIR TABLE b",
    "CREATE TEMPORARY TABLE m SELECT UUID() AS u; UPDATE a, m SET v = u",
    "BEGIN; UPDATE a SET v = 1; SAVEPOINT s; DELETE FROM a; ROLLBACK TO s; COMMIT",
    "ALTER TABLE a ADD c DATETIME(6) DEFAULT NOW(6), ADD d TIMESTAMP",
    "ALTER TABLE a ADD c CHAR(20) CHARSET utf8mb4 DEFAULT (MONTHNAME(at)), ADD d CHAR(9) DEFAULT 'äß'",
    "ALTER TABLE a ADD c BIGINT DEFAULT (UNIX_TIMESTAMP() + CONNECTION_ID())",
    "ALTER TABLE a ADD c INT AS (id * 2) STORED, AUTO_INCREMENT = 50",
    "ALTER TABLE a MODIFY at DATETIME, MODIFY f DECIMAL(9, 2)",
    "ALTER TABLE a MODIFY v VARCHAR(250) DEFAULT (UUID()); INSERT INTO a (id) VALUES (9)",
    "ALTER TABLE a CONVERT TO CHARSET latin1",
    "ALTER TABLE a PARTITION BY HASH (id) PARTITIONS 2; ALTER TABLE a TRUNCATE PARTITION p0",
    "RENAME TABLE a TO b; CREATE TABLE a LIKE b; OPTIMIZE TABLE b",
)
AWKWARD = (
    "ALTER TABLE keyless ADD id INT AUTO_INCREMENT PRIMARY KEY",
    "ALTER TABLE keyless ADD id SERIAL",
    "ALTER TABLE keyless ADD id INT; ALTER TABLE keyless MODIFY id INT AUTO_INCREMENT UNIQUE",
    "SET binlog_format = STATEMENT; ALTER TABLE a ADD c CHAR(36) DEFAULT (UUID())",
    "SET binlog_format = STATEMENT; ALTER TABLE keyless ADD c DOUBLE DEFAULT (RAND())",
    "SET binlog_format = STATEMENT; ALTER TABLE a ADD c BLOB DEFAULT (RANDOM_BYTES(8))",
    "SET binlog_format = STATEMENT, binlog_transaction_compression = ON; UPDATE a SET v = REPEAT(UUID(), 5)",
    "SET div_precision_increment = 12; ALTER TABLE a ADD c DECIMAL(30, 20) AS (id / 7) STORED",
    "SET default_week_format = 3; ALTER TABLE a ADD c INT DEFAULT (WEEK(at))",
    "SET block_encryption_mode = 'aes-256-ecb'; ALTER TABLE a ADD c BLOB AS (AES_ENCRYPT(v, 'key')) STORED",
)
TABLES = (
    "CREATE TABLE a (id INT PRIMARY KEY, v VARCHAR(200), f FLOAT, at TIMESTAMP(6) NULL, j JSON)",
    """INSERT INTO a SELECT n, CONCAT('ä', n), 151.20929 / n, '2021-01-01 23:59:59.9', '{"k": 1, "l": "long enough"}'
    FROM (VALUES ROW(1), ROW(2), ROW(3)) AS numbers (n)""",
    "CREATE TABLE keyless (v INT)",
)


class Case(NamedTuple):
    """One session's statements, for a database with TABLES. `is_ordinary`: they must leave the present restorable."""

    statements: tuple[str, ...]
    is_ordinary: bool


def cases(seed: int) -> Iterator[Case]:
    """Yield each statement twice, under other settings."""
    draw = random.Random(seed)
    for text in draw.sample(2 * (ORDINARY + AWKWARD), k=2 * len(ORDINARY + AWKWARD)):
        names = [name for name in SETTINGS if draw.random() < 0.3]
        settings = (f"SET {name} = {draw.choice(SETTINGS[name])}" for name in names)
        yield Case((*settings, *text.split("; ")), text in ORDINARY and "binlog_format" not in names)
