"""Keep this member able to replicate with the others."""
