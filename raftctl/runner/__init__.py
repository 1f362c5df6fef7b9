"""Run long operations as steps, one operation on a cluster at a time."""
