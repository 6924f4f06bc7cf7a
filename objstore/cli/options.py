"""Options that several commands share, and hidden aliases."""

from __future__ import annotations

from copy import copy
from pathlib import Path
from typing import Final

import click

__all__ = ["PATH", "config_option", "hidden_alias", "json_option"]

PATH: Final = click.Path(path_type=Path, readable=False)
"""Not checked by click: the code that opens a path gives better errors."""
json_option: Final = click.option("--json", "is_json", is_flag=True, help="Output JSON.")
config_option: Final = click.option(
    "--config", type=PATH, metavar="FILE", help="The server's settings file.  [env OBJSTORE_CONFIG]"
)


def hidden_alias(command: click.Command, name: str) -> click.Command:
    """Keep the released name of a renamed command working. Help and shell completion do not list it."""
    alias = copy(command)
    alias.name, alias.hidden = name, True
    return alias
