"""What each controller decides about its own host, for both engines."""
