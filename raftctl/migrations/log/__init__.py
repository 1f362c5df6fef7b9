"""Raft logs and snapshots of earlier cluster versions. No I/O; the controller stands on this package.

`edge.py` is its door. `version5/` has the old rules, `seeding.py` finds today's fields in an old state, and
`previous_release.py` writes for a cluster whose version has not risen yet. `quotes.py` cleans the old texts."""
