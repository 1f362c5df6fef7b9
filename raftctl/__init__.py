"""raftctl: automatic failover for MySQL, decided through a Raft log."""

__version__ = "1.6.0"
