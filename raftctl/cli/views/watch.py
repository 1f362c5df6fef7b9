"""Redraw a view in place. Rich's live display would cut or break a command that is longer than the terminal's line."""

from __future__ import annotations

from collections.abc import Callable

from rich.console import Console, RenderableType
from rich.control import Control
from rich.segment import ControlType, Segment, Segments

from raftctl.cli.views.render import console

_ERASE_LINE = (ControlType.ERASE_IN_LINE, 2)


def watch(draw: Callable[[int], RenderableType], pause: Callable[[], None], *, wide: bool) -> None:
    """Redraw until Ctrl-C, and leave the last drawing whole. `pause` waits between two drawings."""
    screen, terminal = console(wide=wide), console()
    drawing, rows = draw(screen.width), 0
    screen.show_cursor(False)
    try:
        while True:
            if terminal.is_terminal and not terminal.is_dumb_terminal:
                lines, needed = _fitting(list(Segment.split_lines(screen.render(drawing))), terminal)
                with screen:  # one write, so that nothing flickers
                    _erase(screen, rows)
                    screen.print(Segments(part for line in lines for part in (*line, Segment.line())))
                rows = needed
            pause()
            drawing = draw(screen.width)
    finally:
        _erase(screen, rows)
        screen.show_cursor(True)
        screen.print(drawing)


def _fitting(lines: list[list[Segment]], terminal: Console) -> tuple[list[list[Segment]], int]:
    """Return the lines that fit on the screen above the cursor, and the rows that the terminal makes of them."""
    heights = [max(1, -(-Segment.get_line_length(line) // terminal.width)) for line in lines]
    if sum(heights) < terminal.height:
        return lines, sum(heights)
    while heights and sum(heights) + 1 >= terminal.height:
        heights.pop()
    return [*lines[: len(heights)], [Segment("...")]], sum(heights) + 1


def _erase(screen: Console, rows: int) -> None:
    if rows:
        up = ((ControlType.CURSOR_UP, 1), _ERASE_LINE) * rows
        screen.control(Control(ControlType.CARRIAGE_RETURN, _ERASE_LINE, *up))
