"""The options of `cluster` commands that name the node to ask."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import click

__all__ = ["node_options"]

_Command = Callable[..., int]


def node_options(command: _Command) -> _Command:
    """Give a command the options that name the node to ask."""
    for option in (
        click.option("--json", "is_json", is_flag=True, help="Print one JSON document."),
        click.option(
            "--config",
            type=click.Path(path_type=Path, readable=False),
            metavar="FILE",
            help="The settings file of the server.  [env OBJSTORE_CONFIG]",
        ),
        click.option(
            "--cluster-secret-file",
            type=click.Path(readable=False),
            metavar="PATH",
            help="The file with the cluster secret.",
        ),
        click.option("--peer-address", metavar="HOST:PORT", help="The node to ask."),
    ):
        command = option(command)
    return command
