"""Connect the Raft algorithm (package `consensus`) to a disk, a network and a clock."""
