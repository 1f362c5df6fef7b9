"""The restic repository, and what it holds. Begin with `catalog.py`."""
