"""What members observe, and tell each other and their clients. None of it is in the log. No I/O."""
