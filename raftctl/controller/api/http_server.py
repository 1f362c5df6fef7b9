"""Import aiohttp's server without its HTTP client and its WebSockets.

The package imports the client at once, and that loads the system's CA certificates. raftctl does not use it. Without
it, the controller needs 4 MB less memory and starts earlier."""

from __future__ import annotations

import sys

_before = sys.get_lazy_imports()
sys.set_lazy_imports_filter(lambda importer, *_: importer in ("aiohttp", "aiohttp.web"))
sys.set_lazy_imports("all")
try:
    from aiohttp import web
finally:
    sys.set_lazy_imports(_before)
    sys.set_lazy_imports_filter(None)

__all__ = ["web"]
