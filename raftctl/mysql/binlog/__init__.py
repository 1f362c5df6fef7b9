"""Read, save and cut binary logs."""
