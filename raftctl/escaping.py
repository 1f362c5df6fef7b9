"""Keep other people's text from forging lines or steering a terminal."""


def printable(text: str) -> str:
    """Escape line breaks, control and invisible characters as Python does."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)
