"""Hidden aliases, which keep the released names of renamed commands working."""

from __future__ import annotations

from copy import copy

import click

__all__ = ["hidden_alias"]


def hidden_alias(command: click.Command, name: str) -> click.Command:
    """Return the command under another name that help and shell completion do not list."""
    alias = copy(command)
    alias.name, alias.hidden = name, True
    return alias
