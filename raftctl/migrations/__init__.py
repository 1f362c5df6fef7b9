"""What earlier releases stored or offered. The rest of raftctl knows only the formats of today."""
