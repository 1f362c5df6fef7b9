"""The SQL of Group Replication."""
