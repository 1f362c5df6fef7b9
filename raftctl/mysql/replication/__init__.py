"""Change a server's replication: channels, semi-sync, relay log, CLONE."""
