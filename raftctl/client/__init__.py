"""Reach a cluster and ask it."""
