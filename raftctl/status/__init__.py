"""The status of a cluster, and its problems. No I/O."""
