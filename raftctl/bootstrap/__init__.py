"""Set up a cluster on MySQL hosts, and maintain these hosts."""
