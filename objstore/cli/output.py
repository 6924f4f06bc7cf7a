"""Terminal output: responses, progress and suggested commands. Text that clients chose, such as keys, is escaped."""

from __future__ import annotations

import json
import os
import re
import shutil
import stat
import sys
from collections.abc import Container, Iterable, Iterator, Sequence
from contextlib import contextmanager, redirect_stdout
from typing import Final

import click

from objstore.config.command_text import format_command
from objstore.config.text import printable
from objstore.model.plural import counted
from objstore.model.sizes import format_size
from objstore.operating_system import machine

__all__ = [
    "echo",
    "echo_json",
    "echo_response",
    "echo_row",
    "format_size",
    "json_result",
    "restrict_output_file",
    "scheme_text",
    "show_progress",
    "space_line",
    "suggest",
    "table",
    "with_store",
]

_STORE_OPTIONS: Final = frozenset(
    {"url", "data", "config", "profile", "ca_file", "peer_address", "cluster_secret_file"}
)


def echo(line: str, *, err: bool = False) -> None:
    """Print one line with control and invisible characters escaped."""
    click.echo(printable(line), err=err)


def echo_json(text: str) -> None:
    """Print a JSON document with JSON's own escapes for those characters, so a parser gets exactly the same values."""
    lines = text.replace("\r\n", "\n").replace("\r", "\n")
    safe = "".join(c if c.isprintable() or c in "\n\t" else json.dumps(c)[1:-1] for c in lines)
    click.echo(safe.encode())  # JSON is UTF-8 in every locale


def echo_response(response: object, lines: Iterable[str], *, is_json: bool) -> None:
    """Print a response of the admin API as JSON, or else the lines that describe it. A struct is printed as it was sent."""
    if is_json:
        echo_json(json.dumps(response, indent=2, ensure_ascii=False, default=lambda one: one.raw_))
        return
    for line in lines:
        echo(line)


def echo_row(row: object, line: str, *, is_json: bool) -> None:
    """Print one item of a stream as a line of JSON or of text."""
    if is_json:
        echo_json(json.dumps(row, ensure_ascii=False))
    else:
        echo(line)


@contextmanager
def json_result(*, is_json: bool) -> Iterator[dict[str, object]]:
    """Yield a document to fill. With `is_json`, print it after the block, and send the block's text to standard error."""
    document: dict[str, object] = {}
    with redirect_stdout(sys.stderr if is_json else sys.stdout):
        yield document
    echo_response(document, [], is_json=is_json)


def suggest(command: str, *arguments: object, **options: object) -> str:
    """Return a command line that a shell runs as printed, on the same store: `suggest("pitr list", bucket, prefix=prefix)`.

    This is `format_command`, plus the options with which the user named the store.
    """
    return format_command(command, *arguments, **options, **_store_options(command, options))


def with_store(text: str) -> str:
    """Pass each `objstore-node ...` in backticks through `suggest`. Not for listings, where a key could contain one."""
    return re.sub(r"`objstore-node ([^`]+)`", lambda one: f"`{suggest(one[1])}`", text)


def _store_options(command: str, explicit: Container[str]) -> dict[str, object]:
    """Return the options with which the user named the store, if the command accepts them and lacks them. None is a secret."""
    context = click.get_current_context(silent=True)
    if context is None or "--help" in command:
        return {}
    found = context.find_root().command
    for word in command.split():
        if isinstance(found, click.Group):
            found = found.get_command(context, word) or found
    given = {"data": context.params.get("dirs"), **context.params}  # as in `backup DIR`
    given["url"] = re.sub("//[^/]*@", "//", given.get("url") or "")
    names = (one.name or "" for one in found.params if one.opts[0] not in command.split())
    return {
        name: given.get(name) for name in names if name in _STORE_OPTIONS and name not in explicit
    }


def show_progress(line: str = "") -> bool:
    """Replace the progress line on standard error, or clear it. Return False, and print nothing, if that is not a terminal."""
    if not sys.stderr.isatty():
        return False
    width = shutil.get_terminal_size().columns - 1  # A line that wraps cannot be replaced.
    click.echo(f"\r\x1b[K{printable(line)[:width]}", nl=False, err=True)
    return True


def restrict_output_file() -> bool:
    """Return whether standard output is redirected to a file, and make that file readable only by its owner."""
    try:
        output = sys.stdout.fileno()
        if is_file := stat.S_ISREG(os.fstat(output).st_mode):
            machine.set_mode(output, 0o600)
    except PermissionError:
        echo("The output file belongs to another user, so it cannot be made private.", err=True)
        return True
    except OSError:  # no descriptor
        return False
    return is_file


def table(rows: Sequence[Sequence[str]]) -> Iterator[str]:
    """Align two columns of names to the left, and the figures to the right."""
    cells = [list(map(printable, row)) for row in rows]
    widths = [max(map(len, column)) for column in zip(*cells, strict=True)]
    for first, second, *figures in cells:
        left = first.ljust(widths[0]), second.ljust(widths[1])
        yield "  ".join((*left, *map(str.rjust, figures, widths[2:]))).rstrip()


def scheme_text(scheme: str) -> str:
    """Describe a scheme that the admin API gives as `DATA+PARITY`."""
    data, parity = map(int, scheme.split("+"))
    return f"{scheme} erasure coding" if data > 1 else counted(1 + parity, "copy", "copies")


def space_line(logical_bytes: int, physical_bytes: int, *, is_physical_partial: bool) -> str:
    physical = ("at least " if is_physical_partial else "") + format_size(physical_bytes)
    return f"Data: {format_size(logical_bytes)} logical, {physical} physical (with redundancy; shared data counts once)"
