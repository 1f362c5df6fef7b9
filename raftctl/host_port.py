"""Join and split `host:port`."""


def join_address(host: str, port: int) -> str:
    """Return `host:port`, with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def split_address(address: str) -> tuple[str, int]:
    """Split `host:port` or `[v6]:port` into host and port."""
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port)
