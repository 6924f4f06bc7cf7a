"""Command lines of `objstore-node` for messages, quoted so that a shell runs them as printed."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import sys
from collections.abc import Iterator
from contextlib import suppress

__all__ = ["format_command"]


def format_command(command: str, *arguments: object, **options: object) -> str:
    """Return a command line that a shell runs as printed: `format_command("pitr list", bucket, prefix=prefix)`.

    An option that is True is a flag, one that is False, None or "" is left out, and a list repeats it.
    """
    values = [_quoted(one) for one in arguments]
    flags = [word for name, value in options.items() for word in _option(name, value)]
    has_dash = any(str(one).startswith("-") for one in arguments)
    return " ".join(
        [_program(), command, *([*flags, "--", *values] if has_dash else values + flags)]
    )


def _program() -> str:
    """Return the name that runs this program from the user's shell: its path, unless it is on PATH."""
    if not sys.argv[0].endswith("/objstore-node") or shutil.which("objstore-node"):
        return "objstore-node"
    with suppress(FileNotFoundError):  # the working directory was deleted
        if "/" in (relative := os.path.relpath(sys.argv[0])).lstrip("./"):
            return _quoted(relative)
    return _quoted(sys.argv[0])


def _option(name: str, value: object) -> Iterator[str]:
    for one in value if isinstance(value, list | tuple) else [value]:
        if one is not False and one not in {None, ""}:
            yield f"--{name.replace('_', '-')}"
            yield from () if one is True else [_quoted(one)]


def _quoted(value: object) -> str:
    """Unprintable characters need `printf`, because dash lacks `$'...'`. A shell would cut a word at NUL."""
    text = str(value)
    if "\0" in text:
        return "<a name with NUL, which only the console and the admin API accept>"
    if text.isprintable():
        return shlex.quote(text)
    data = text.encode(errors="surrogateescape")
    escaped = re.sub(rb"[^\w ./]", lambda one: b"\\%03o" % one[0][0], data).decode()
    # A command substitution would drop a final newline.
    return f"$'{escaped}'" if text.endswith("\n") else f"\"$(printf '{escaped}')\""
