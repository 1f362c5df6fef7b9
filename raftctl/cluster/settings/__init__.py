"""The cluster's settings: their defaults, which values are allowed, and what follows from them."""
