"""The formats of `--output`."""

import enum


class Output(enum.StrEnum):
    TABLE = "table"
    WIDE = "wide"  # a table with all columns, however narrow the terminal is
    JSON = "json"
    YAML = "yaml"
