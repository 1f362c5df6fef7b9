"""How long the primary may write, and when it hands over although it works."""
