"""The cluster's own comparisons of rows: the primary's thread, and what the other controllers read for it."""
