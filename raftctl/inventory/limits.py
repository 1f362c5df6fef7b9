"""The limits of an inventory. docs/reference/inventory.md lists them."""

from __future__ import annotations

from typing import Final

FILE_BYTES_MAX: Final = 16 << 20
VALUES_MAX: Final = 600_000  # keys and values in one file
EXPANDED_BYTES_MAX: Final = 100_000_000  # of a YAML file with its aliases written out
VALUE_BYTES: Final = 20  # what each key and value counts there, besides its text
DEPTH_MAX: Final = 128  # of mappings and lists
NESTING_MAX: Final = 50  # of groups
RANGE_MAX: Final = 100_000  # hosts of one pattern
PATTERN_LENGTH_MAX: Final = 255  # of a pattern with a range
ENTRIES_MAX: Final = 500_000  # a host counts once for each group that lists it
MEMBERS_MAX: Final = 200  # of one cluster

SPLIT_HINT: Final = "split it into several files in a directory, or move variables to group_vars and host_vars"
