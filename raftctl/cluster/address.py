"""The one spelling of a network address, so that addresses can be compared as text."""

from __future__ import annotations


def join_address(host: str, port: int) -> str:
    """Return `host:port`, with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
