"""Terminal output of text that clients chose, such as object keys and names."""

from __future__ import annotations

import json

import click

from objstore.config.text import printable

__all__ = ["echo", "echo_json"]


def echo(line: str, *, err: bool = False) -> None:
    """Print one line with control and invisible characters escaped."""
    click.echo(printable(line), err=err)


def echo_json(text: str) -> None:
    """Print a JSON document with JSON's own escapes for those characters, so a parser gets exactly the same values."""
    lines = text.replace("\r\n", "\n").replace("\r", "\n")
    safe = "".join(c if c.isprintable() or c in "\n\t" else json.dumps(c)[1:-1] for c in lines)
    click.echo(safe.encode())  # JSON is UTF-8 in every locale
