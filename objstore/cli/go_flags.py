"""The forms of options that MinIO's command line accepts, and click does not."""

from __future__ import annotations

from collections.abc import Sequence

import click

__all__ = ["leading_options"]


def leading_options(
    command: click.Command, arguments: Sequence[str]
) -> tuple[list[str], list[str]]:
    """Split the arguments into the command's options at their front, rewritten for click, and everything after those.

    Go's form `-address` becomes `--address`. `--quiet=true` becomes `--quiet`, and `--quiet=false` is dropped.
    """
    is_flag_by_name = {}
    for parameter in command.params:
        if isinstance(parameter, click.Option):
            is_flag_by_name.update(dict.fromkeys(parameter.opts, parameter.is_flag))

    options = []
    remaining = list(arguments)
    while remaining:
        name, equals_sign, value = remaining[0].partition("=")
        if name.startswith("-") and name not in is_flag_by_name:
            name = f"-{name}"
        if name not in is_flag_by_name:
            break
        if is_flag_by_name[name]:
            if equals_sign and value not in {"true", "false"}:
                break  # click reports the invalid value.
            if value != "false":
                options.append(name)
            remaining = remaining[1:]
        elif equals_sign:
            options += [name, value]
            remaining = remaining[1:]
        else:  # The value is the next argument.
            options += [name, *remaining[1:2]]
            remaining = remaining[2:]
    return options, remaining
