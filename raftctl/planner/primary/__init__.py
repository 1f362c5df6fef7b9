"""How long the primary may write, and when raftctl replaces it although it works."""
