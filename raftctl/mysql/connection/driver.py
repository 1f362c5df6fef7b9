"""PyMySQL without `cryptography`, which would cost every process 10 MB of memory.

PyMySQL needs it only to send passwords over plain TCP. raftctl uses unix sockets and TLS (`client.connect`), where
passwords need no extra encryption. Other modules can import `cryptography` as usual.
"""

from __future__ import annotations

import sys

_HEAVY = "cryptography"

if _HEAVY in sys.modules:
    import pymysql
else:
    sys.modules[_HEAVY] = None  # type: ignore[assignment]  # makes the import fail; PyMySQL handles that
    try:
        import pymysql
    finally:
        del sys.modules[_HEAVY]

__all__ = ["pymysql"]
