"""The flusher: it holds a replica's acknowledgements until its relay log is on disk (rule R13)."""
