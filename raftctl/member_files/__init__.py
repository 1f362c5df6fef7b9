"""The files below a member's `raftctl_dir`."""
