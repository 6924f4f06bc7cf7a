"""Renders docs/cli.md from the help of the commands. `make docs` writes the page, and a test checks it."""

from __future__ import annotations

import inspect
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import click

from objstore.cli.main import SECTIONS, cli

__all__ = ["cli_page", "commands"]

_PROGRAM: Final = "objstore-node"
_OPENING: Final = """\
# Command-line reference

This page describes every `objstore-node` command; `objstore-node COMMAND --help` prints the same text, with more examples.
`make docs` generates it.

## Conventions

- **Output.** Every command except `serve` has `--json`. It prints one document, or one line for each item of a stream. Progress,
  notes and errors go to standard error. Invalid arguments give exit code 2.
- **Quantities.** Durations and sizes are written as in the [settings](settings.md), such as `1h30m` and `10GiB`.
- **Confirmation.** A command with `--yes` can do something irreversible, and asks first on a terminal. If you decline,
  it exits with 2. It never asks without a terminal, or in a script that you start from one. Only `master-key protect`
  needs `--yes` in a script.
- **Connection.** Admin commands use the root keys if they find them, and otherwise the `AWS_*` variables; see the
  [admin API](administration.md). With the root keys, they also work on a stopped store.
  `cluster` commands use a node's peer port.
"""
_FORMER: Final = """\
## Former names

These spellings from earlier releases still work, but the help does not show them. The hidden command `minio` is what the script
of [`install-minio`](#install-minio) runs. The former names of `job throttle` use the peer port if one is configured."""
_REPLACED: Final = {
    "cluster pace": "job throttle",
    "cluster throttle": "job throttle",
    "minio server": "server",
    "policy attach USER POLICY": "policy attach POLICY --user USER",
    "policy detach USER POLICY": "policy detach POLICY --user USER",
    "snapshot credentials --format json": "--json",
}
"""The former spellings that are not plain aliases."""
_SHARED_MIN: Final = 6
"""Options that this many commands share are described once."""
_CONNECTION: Final = "Uses the root keys"
"""The paragraph of every admin command, which the opening replaces."""
_SUMMARY_WIDTH: Final = 200
_CODE: Final = re.compile(r"(`[^`]*`)")
_NAME: Final = re.compile(r"[a-zA-Z./-][\w./-]*|\d+/[\w.]*|\w{32}")
"""A flag, name, path, key or ID in an example. Unlike an address or a quantity, it shows no syntax."""


def commands(
    group: click.Group = cli, path: str = "", *, with_aliases: bool = True
) -> Iterator[tuple[str, click.Command]]:
    """Yield every command and group with its full name."""
    context = _context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        if command is not None and (with_aliases or not command.hidden):
            yield path + name, command
            if isinstance(command, click.Group):
                yield from commands(command, f"{path}{name} ", with_aliases=with_aliases)


def cli_page() -> str:
    """Return the whole page."""
    visible = dict(commands(with_aliases=False))
    uses = Counter(row for command in visible.values() for row in _option_rows(command).values())
    shared = [row for row, count in uses.items() if count >= _SHARED_MIN]
    index = [
        f"| {title} | {', '.join(map(_link, names.split()))} |" for title, names in SECTIONS.items()
    ]
    blocks = [
        _OPENING.rstrip(),
        _table("Task", index, "Commands"),
        "## Common options",
        "\n".join(shared),
    ]
    described: dict[str, str] = {}
    for top in (name for names in SECTIONS.values() for name in names.split()):
        for name, command in visible.items():
            if name.split()[0] == top:
                blocks += _section(name, command, shared, described)
    blocks += [_FORMER, _table("Former name", sorted(_alias_rows(visible)), "Current name")]
    return "\n\n".join(blocks) + "\n"


def _context(command: click.Command) -> click.Context:
    """Return a context with the program's settings, because click caches a command's help option on first use."""
    return click.Context(command, **cli.context_settings)


def _section(
    name: str, command: click.Command, shared: list[str], described: dict[str, str]
) -> Iterator[str]:
    yield f"{'###' if ' ' in name else '##'} {name}"
    if name == "serve":  # Its options are the settings, which have their own page.
        summary = command.get_short_help_str(_SUMMARY_WIDTH)
        yield f"{summary} See `{_PROGRAM} {name} --help` and [settings.md](settings.md)."
        return
    paragraphs = [
        text
        for text in inspect.cleandoc(command.help or "").split("\n\n")
        if not text.startswith(_CONNECTION)
    ]
    if isinstance(command, click.Group):
        yield from (_prose(text) for text in paragraphs if not text.startswith("\b"))
        return
    arguments = command.collect_usage_pieces(_context(command))[1:]
    rows = _option_rows(command)
    if arguments := arguments + ["[--yes]"] * ("--yes" in rows):
        yield f"Arguments: `{' '.join(arguments)}`"
    for text in paragraphs:
        if text.startswith("\b\nExample"):
            yield from _literal(_examples(command, text))
        elif text.startswith("\b"):
            yield from _literal(text.split("\n")[1:])
        elif (first := described.setdefault(text, name)) != name and text.startswith("Exit code"):
            yield f"Exit code: as in {_link(first)}."
        else:
            yield _prose(text)
    yield from _options(name, {f: row for f, row in rows.items() if row not in shared}, described)


def _link(name: str) -> str:
    return f"[`{name}`](#{name.replace(' ', '-')})"


def _examples(command: click.Command, text: str) -> list[str]:
    """Return the first example that gives an option a value, and those with new syntax. The others repeat the usage."""
    options = [one for one in command.params if isinstance(one, click.Option)]
    valued = {one.opts[0] for one in options if not one.is_flag} - {"--config"}
    lines = re.split(r"(?<!\\)\n  ", text)[1:]
    first = next((line for line in lines if valued.intersection(line.split())), None)
    return [line for line in lines if line == first or not all(map(_NAME.fullmatch, line.split()))]


def _options(name: str, rows: dict[str, str], described: dict[str, str]) -> Iterator[str]:
    """Yield a list of new options, and links for the others. `described` maps a row to its first command."""
    flags: dict[str, list[str]] = {}
    for flag, row in rows.items():
        flags.setdefault(described.setdefault(row, name), []).append(flag)
    if new := flags.pop(name, None):
        yield "\n".join(rows[flag] for flag in new)
    for other, same in flags.items():
        yield f"As in {_link(other)}: `{'`, `'.join(same)}`."


def _option_rows(command: click.Command) -> dict[str, str]:
    """Return the list item of each option, by flag."""
    rows = {}
    for option in command.params:
        if isinstance(option, click.Option) and (
            record := option.get_help_record(_context(command))
        ):
            usage = record[0].replace("INTEGER RANGE", "COUNT")
            rows[option.opts[0]] = f"- `{usage}`: {_prose(record[1])}"
    return rows


def _alias_rows(visible: dict[str, click.Command]) -> Iterator[str]:
    names = {command.callback or command.help: name for name, command in visible.items()}
    yield from (f"| `{former}` | `{current}` |" for former, current in _REPLACED.items())
    for name, command in commands():
        is_in_alias = " " in name and name.split()[0] not in visible
        if (
            command.hidden
            and not is_in_alias
            and (current := names.get(command.callback or command.help))
        ):
            yield f"| `{name}` | `{current}` |"
    for name, command in visible.items():
        options = [one for one in command.params if isinstance(one, click.Option)]
        flags = {one.name: one.opts[0] for one in options if not one.hidden}
        for one in options:
            if one.hidden and name != "server":
                current = flags.get(one.name) or one.opts[0].replace("hours", "duration")
                yield f"| `{name} {one.opts[0]}` | `{current}` |"


def _table(first: str, rows: list[str], second: str) -> str:
    return "\n".join([f"| {first} | {second} |", "|---|---|", *rows])


def _prose(text: str) -> str:
    """Return a paragraph on one line, with its flags formatted as code."""
    parts = _CODE.split(" ".join(text.split()))
    parts[::2] = [re.sub(r"--[a-z][a-z-]*", r"`\g<0>`", part) for part in parts[::2]]
    return "".join(parts)


def _literal(lines: list[str]) -> Iterator[str]:
    if lines:
        yield "\n".join(["```", *lines, "```"])


if __name__ == "__main__":
    Path("docs/cli.md").write_text(cli_page(), encoding="utf-8")
