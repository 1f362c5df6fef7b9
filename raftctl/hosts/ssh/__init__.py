"""Reach a host through SSH, as OpenSSH would."""
