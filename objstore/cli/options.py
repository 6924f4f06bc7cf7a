"""Options and value types that several commands share, and hidden aliases."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable
from copy import copy
from pathlib import Path
from typing import Any, Final, TypeVar

import click

from objstore.config.minio.volumes import expand
from objstore.config.quantities import format_duration, parse_duration
from objstore.operating_system.hung_directories import HANGS, reachable

__all__ = [
    "DIRECTORY",
    "PATH",
    "VOLUME",
    "Parsed",
    "RespondingPath",
    "WatchedDirectory",
    "command_group",
    "config_option",
    "duration",
    "expand_ranges",
    "hidden_alias",
    "hidden_flag",
    "json_option",
    "option_group",
    "peer_options",
    "with_examples",
]

_Function = TypeVar("_Function", bound=Callable[..., Any])


class RespondingPath(click.Path):
    """The type of every path on the command line, except `VOLUME`. It rejects a path on a hung mount instead of blocking."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if not reachable([Path(value)], needs_one=True):
            self.fail(f"{value} does not respond: {HANGS}. Repair its drive or mount.", param, ctx)
        return super().convert(value, param, ctx)


class WatchedDirectory(RespondingPath):
    """A directory that a command needs until it ends. If the directory stops responding, the command ends with an error."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        from objstore.cli.directories import watching  # noqa: PLC0415 - keeps `--help` fast

        path = super().convert(value, param, ctx)
        if ctx is not None:
            ctx.with_resource(watching([Path(value)]))
        return path


class _Volume(click.Path):
    def convert(self, value: Any, *_: Any, **__: Any) -> Path:
        return Path(value)  # click would call `stat`, which blocks on a hung drive.


PATH: Final = RespondingPath(path_type=Path, readable=False)
"""It need not exist or be readable: the code that opens a path gives better errors than click."""
DIRECTORY: Final = WatchedDirectory(path_type=Path, readable=False)
VOLUME: Final = _Volume(path_type=Path, readable=False)
"""A volume of a store, which may hang. Pass it to `reach_directories` or `load_settings`, and use only their result."""
json_option: Final = click.option("--json", "is_json", is_flag=True, help="Output JSON.")
config_option: Final = click.option(
    "--config", type=PATH, metavar="FILE", help="The server's settings file.  [env OBJSTORE_CONFIG]"
)


class Parsed(click.ParamType):  # type: ignore[type-arg]  # generic in newer versions only
    """A value that one of our parsers reads. Its `ValueError` continues a sentence that begins with the value."""

    def __init__(self, name: str, parse: Callable[[str], Any]) -> None:
        self.name = name
        self.parse = parse

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Parse a string. Any other value is already converted."""
        try:
            return self.parse(value) if isinstance(value, str) else value
        except ValueError as error:
            self.fail(f"{value!r} {error}", param, ctx)


def duration(low_s: float = 0, high_s: float = math.inf, *, is_whole: bool = False) -> Parsed:
    """Return the type of a duration within a range. Its value is in seconds, and an `int` if `is_whole`."""

    def parse(text: str) -> float:
        try:
            seconds = float(text)  # Released flags accept every notation of a float.
        except ValueError:
            seconds = parse_duration(text)
        if not low_s <= seconds <= high_s:
            limit = (
                f"at most {format_duration(high_s)}"
                if seconds > high_s
                else f"at least {format_duration(low_s)}"
            )
            raise ValueError(f"is out of range: the duration must be {limit}")
        if is_whole and re.search("M(?![Ss]|in|IN)", text):
            raise ValueError("is ambiguous: use m for minutes, or d for days")
        if is_whole and not seconds.is_integer():
            raise ValueError("is not a whole number of seconds")
        return int(seconds) if is_whole else seconds

    return Parsed("DURATION", parse)


def with_examples(text: str, examples: Iterable[str]) -> str:
    """Return a help text that ends with these command lines. One that does not name the program is appended to its name."""
    lines = (line if "objstore-node" in line else f"objstore-node {line}" for line in examples)
    return "\n  ".join([f"{text}\n\n\b\nExamples:", *lines])


def command_group(name: str, text: str, *examples: str) -> click.Group:
    """Return a group of commands. The first sentence of `text` is its summary."""
    summary = re.split(r"(?<=\.)\s", text)[0]
    return click.Group(name, help=with_examples(text, examples), short_help=summary)


def option_group(*options: Callable[[Any], Any]) -> Callable[[_Function], _Function]:
    """Combine option decorators into one. The help lists the options in this order."""

    def decorate(function: _Function) -> _Function:
        for option in reversed(options):
            function = option(function)
        return function

    return decorate


peer_options: Final = option_group(
    click.option("--peer-address", metavar="HOST:PORT", help="Peer address of any running node."),
    click.option(
        "--cluster-secret-file",
        type=RespondingPath(readable=False),
        metavar="PATH",
        help="File that contains the cluster secret.",
    ),
    config_option,
    json_option,
)
"""The options of a command that connects to a node's peer port."""


def hidden_alias(command: click.Command, name: str) -> click.Command:
    """Keep the released name of a renamed command working. Help and shell completion do not list it."""
    alias = copy(command)
    alias.name = name
    alias.hidden = True
    return alias


def hidden_flag(command: click.Command, flag: str, former: str) -> None:
    """Keep the released name of a renamed option working. Both names fill the same parameter."""
    alias: Any = copy(next(option for option in command.params if flag in option.opts))
    alias.opts = [former]
    alias.hidden = True
    command.params.append(alias)


def expand_ranges(paths: Iterable[str | Path]) -> list[Path]:
    """Expand MinIO's ranges, such as `/mnt/disk{1...4}`."""
    expanded = []
    try:
        for text in map(str, paths):
            names = expand(text) if "..." in text else [text]
            expanded += [Path(name) for name in names]
    except ValueError as error:
        raise click.UsageError(str(error)) from error
    return expanded
