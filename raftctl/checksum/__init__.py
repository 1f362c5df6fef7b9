"""Compare the rows of all members while applications write. Begin with `run.py`; `suspects.py` has the argument."""
