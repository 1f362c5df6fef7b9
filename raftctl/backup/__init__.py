"""Base backups, the archive of the binary log, and restores. `catalog.py` says what the repository holds."""
