"""Keep other people's text from forging lines or steering a terminal."""


def printable(text: str) -> str:
    """Escape line breaks, control and invisible characters as Python does."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)


def without_backticks(text: str) -> str:
    """Return a text in which nothing looks like a command that raftctl advises."""
    return text.replace("`", "'")
