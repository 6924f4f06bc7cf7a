"""The options of `cluster` commands that select the node to connect to."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import click

__all__ = ["node_options"]

_Command = Callable[..., int]


def node_options(command: _Command) -> _Command:
    """Add the options that select the node to connect to."""
    for option in (
        click.option("--json", "is_json", is_flag=True, help="Output JSON."),
        click.option(
            "--config",
            type=click.Path(path_type=Path, readable=False),
            metavar="FILE",
            help="The server's settings file.  [env OBJSTORE_CONFIG]",
        ),
        click.option(
            "--cluster-secret-file",
            type=click.Path(readable=False),
            metavar="PATH",
            help="File that contains the cluster secret.",
        ),
        click.option(
            "--peer-address", metavar="HOST:PORT", help="Peer address of any running node."
        ),
    ):
        command = option(command)
    return command
