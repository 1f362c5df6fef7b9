"""`raftctl web`: serve the status page on loopback."""

from __future__ import annotations

import contextlib
import sys
from typing import Annotated

import typer

from raftctl.advice import Advice, Verbatim
from raftctl.cli.app import Output
from raftctl.cli.options import Options, with_options
from raftctl.cli.views import render
lazy from raftctl.client.cluster import open_cluster
lazy from raftctl.client.credential import named_grant
lazy from raftctl.web.board import Board
lazy from raftctl.web.server import Server

Port = Annotated[
    int,
    typer.Option(
        "--port", metavar="N", min=0, max=65535, show_default=False, help="Port on 127.0.0.1 [default: a free one]."
    ),
]


@with_options
def web(options: Options, port: Port = 0) -> None:
    """Show the status in a browser.

    Serves one page that updates itself: health, topology, what to do, history, and all clusters of the inventory. It
    asks the members as `status` does, so it also works without controllers or through SSH. It changes nothing.

    Prints the page's address, and runs until Ctrl-C. The address contains a secret token, and works only on this
    machine. The page starts with the worst cluster, or with the one that `-c` names.

    Example: raftctl web --port 8080
    """
    if named_grant():
        open_cluster(options).status(options.timeout)  # raises if the credential is refused
    with contextlib.closing(Board(options)) as board, Server(board.page, port=port) as server:
        if options.output is Output.TABLE:
            typer.echo(server.url)  # never wrapped, and flushed for a program that waits for it
        else:
            render.emit({"url": server.url}, options.output, compact=True)
        forward = Verbatim(f"ssh -L {server.port}:127.0.0.1:{server.port} THIS_HOST")
        with contextlib.suppress(KeyboardInterrupt):
            render.line(
                Advice("Open this address in a browser. From another machine, first run: ", forward),
                file=sys.stderr,
            )
            render.line("Ctrl-C ends the page.", file=sys.stderr)
            server.serve_forever()
