"""What is known about the members, and how far it can be trusted."""
