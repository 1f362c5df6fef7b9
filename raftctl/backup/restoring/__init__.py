"""Choose a point in the repository, and build a copy of the data at that point."""
