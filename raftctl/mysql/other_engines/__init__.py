"""Tables outside InnoDB, which CLONE copies without their rows. raftctl carries their files beside it.

`tables.py` finds and locks them, `donor.py` serves their files, `stage.py` receives them, and `recipient.py` puts them
into a running replica. `missing_files.py` keeps its applier going until then."""
