"""Which of MySQL's errors can quote data, by their numbers. `error_texts.py` says why that matters.

The watchdog's client uses this module, so it imports only the standard library."""

from __future__ import annotations

from typing import Final

FULL_TEXT: Final = "'raftctl logs' has the full text"  # in backticks, it would replace the step that `status` advises


# The templates of these errors have a place for a value or a statement, in MySQL 8.0 to 9.7.
_QUOTING: Final = {
    "duplicate entry": (1062, 1557, 1569, 1586, 1761, 1762, 3026),
    "syntax error": (1064, 1710, 1711, 3676),
    "incorrect value": (1291, 1292, 1366, 1367, 1411, 1470, 1525, 3559, 3560, 4095, 4096, 4133, 4153, 6138),
    "value out of range": (1690, 3616, 3617, 3731, 3732, 6527),
    "invalid character string": (1300, 3145, 3854, 4088, 4089),
    "invalid JSON": (3069, 3141, 3143, 3148, 3980, *range(6485, 6499), 6507),
    "row without a fitting partition": (1526, 1863, 10237, 10969),
    "failed statement": (1592, 1676, 3001, 10217, 10908, 11236, 13113, 13145, 13178, 13399, 15125),
    "error of a foreign server": range(1429, 1434),
    "error of a stored program": (1642, 1643, 1644, 6000, 6113, 6117, 6118, 10045),
    "temporary password": (10454,),
}
_UNREVIEWED: Final = range(6580, 10000)  # the numbers that a later MySQL will give to errors for clients
TEMPLATE_OF: Final = {code: template for template, codes in _QUOTING.items() for code in codes}


def may_quote_data(code: int) -> bool:
    return code in TEMPLATE_OF or code in _UNREVIEWED


def told(code: int, text: str) -> str:
    """Return what may be told of the error of a statement, a login or a receiver, without its number."""
    return TEMPLATE_OF.get(code, "an error") if may_quote_data(code) else text
