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
    values = [_quoted(argument) for argument in arguments]
    flags: list[str] = []
    for name, value in options.items():
        flags += _option_words(name, value)
    if any(str(argument).startswith("-") for argument in arguments):
        # After `--`, such an argument is not mistaken for an option.
        return " ".join([_program(), command, *flags, "--", *values])
    return " ".join([_program(), command, *values, *flags])


def _program() -> str:
    """Return the name that runs this program from the user's shell: its path, unless it is on PATH."""
    path = sys.argv[0]
    if not path.endswith("/objstore-node") or shutil.which("objstore-node"):
        return "objstore-node"
    with suppress(FileNotFoundError):  # The working directory was deleted.
        relative_path = os.path.relpath(path)
        if "/" in relative_path.lstrip("./"):
            return _quoted(relative_path)
    return _quoted(path)


def _option_words(name: str, value: object) -> Iterator[str]:
    """Yield the words of one option: none if it is absent, the flag alone for True, and otherwise the flag with each value."""
    flag = f"--{name.replace('_', '-')}"
    items = value if isinstance(value, list | tuple) else [value]
    for item in items:
        if item is False or item in {None, ""}:
            continue
        yield flag
        if item is not True:
            yield _quoted(item)


def _quoted(value: object) -> str:
    """Return a value as one word for a POSIX shell, with printable characters only."""
    text = str(value)
    if "\0" in text:  # A shell would cut the word there.
        return "<a name with NUL, which only the console and the admin API accept>"
    if text.isprintable():
        return shlex.quote(text)
    data = text.encode(errors="surrogateescape")
    octal_escaped = re.sub(rb"[^\w ./]", lambda match: b"\\%03o" % ord(match[0]), data).decode()
    if text.endswith("\n"):  # A command substitution would drop the final newline.
        return f"$'{octal_escaped}'"
    return f"\"$(printf '{octal_escaped}')\""  # dash lacks `$'...'`.
