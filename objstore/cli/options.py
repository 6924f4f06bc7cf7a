"""Options that several commands share, and hidden aliases."""

from __future__ import annotations

from collections.abc import Callable
from copy import copy
from pathlib import Path
from typing import Any, Final, TypeVar

import click

__all__ = ["PATH", "config_option", "hidden_alias", "json_option", "option_group"]

_Function = TypeVar("_Function", bound=Callable[..., Any])

PATH: Final = click.Path(path_type=Path, readable=False)
"""Not checked by click: the code that opens a path gives better errors."""
json_option: Final = click.option("--json", "is_json", is_flag=True, help="Output JSON.")
config_option: Final = click.option(
    "--config", type=PATH, metavar="FILE", help="The server's settings file.  [env OBJSTORE_CONFIG]"
)


def option_group(*options: Callable[[Any], Any]) -> Callable[[_Function], _Function]:
    """Combine option decorators into one. The help lists the options in this order."""

    def decorate(function: _Function) -> _Function:
        for option in reversed(options):
            function = option(function)
        return function

    return decorate


def hidden_alias(command: click.Command, name: str) -> click.Command:
    """Keep the released name of a renamed command working. Help and shell completion do not list it."""
    alias = copy(command)
    alias.name, alias.hidden = name, True
    return alias
