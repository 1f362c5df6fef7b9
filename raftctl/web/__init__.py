"""`raftctl web`: a read-only status page, served on the operator's machine."""
