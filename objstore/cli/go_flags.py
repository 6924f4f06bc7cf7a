"""The forms of options that MinIO's command line accepts, and click does not."""

from __future__ import annotations

from collections.abc import Sequence

import click

__all__ = ["leading_options"]


def leading_options(
    command: click.Command, arguments: Sequence[str]
) -> tuple[list[str], list[str]]:
    """Split off a command's options at the front. Go's forms `-address` and `--quiet=true` become the usual ones."""
    known = (one for one in command.params if isinstance(one, click.Option))
    is_flag = {name: one.is_flag for one in known for name in one.opts}
    options, rest = list[str](), list(arguments)
    while rest:
        name, has_value, value = rest[0].partition("=")
        name = f"-{name}" if name.startswith("-") and name not in is_flag else name
        if name not in is_flag or (is_flag[name] and has_value and value not in {"true", "false"}):
            break
        del rest[0]
        if not is_flag[name]:
            options += [name, value] if has_value else [name, *rest[:1]]
            rest = rest if has_value else rest[1:]
        elif value != "false":
            options.append(name)
    return options, rest
