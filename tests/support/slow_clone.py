"""Make a CLONE LOCAL last long enough for a test to interrupt it.

MySQL's limit on the bandwidth is not enough. It is checked between two files, at first only every 100 ms, and each
pause is at most 1 s long. A fast machine copies an empty server before the first check."""

_TABLES = 100

# For the primary: more data than the unchecked intervals let through, in files that each cost a pause.
BALLAST = (
    "CREATE DATABASE ballast",
    *(f"CREATE TABLE ballast.t{number} (id INT PRIMARY KEY) AUTOEXTEND_SIZE = 4M" for number in range(_TABLES)),
)
NO_BALLAST = "DROP DATABASE ballast"

# For the server that is copied. Each thread would have unchecked intervals of its own.
THROTTLE = "SET GLOBAL clone_max_data_bandwidth = 1, GLOBAL clone_max_concurrency = 1"
NO_THROTTLE = "SET GLOBAL clone_max_data_bandwidth = DEFAULT, GLOBAL clone_max_concurrency = DEFAULT"
