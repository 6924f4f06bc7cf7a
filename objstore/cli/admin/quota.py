"""The quota commands of buckets and accounts. The server replaces both limits at once, so they are merged here."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

import click

from objstore.cli.output import echo

__all__ = ["update_quota"]

_LIMITS: Final = ("Bytes", "Objects")


async def update_quota(
    read: Callable[[], Awaitable[dict[str, str]]],
    write: Callable[[dict[str, str]], Awaitable[None]],
    size: str | None,
    count: str | None,
    *,
    removes: bool,
) -> None:
    """Change the limits that are given, keep the other unless `removes` is set, and print usage and limits."""
    given = zip(_LIMITS, (size, count), strict=True)
    changes = {name: _parse(name, text) for name, text in given if text is not None}
    if changes or removes:
        limits = ({} if removes else await read()) | changes
        await write({name: limits[name] for name in _LIMITS if limits.get(name)})
    shown = await read()
    for name in _LIMITS:
        echo(f"{name:<8} {shown[f'Used{name}']} of {shown.get(name, 'no limit')}")


def _parse(name: str, text: str) -> str:
    """Return a limit in decimal digits, or an empty string for `none`."""
    from objstore.config.sources import parse_bytes  # noqa: PLC0415 - `--help` does not need it

    if text.lower() == "none":
        return ""
    try:
        if name == "Bytes":
            return str(parse_bytes(text))
        return str(click.IntRange(0).convert(int(text), None, None))
    except (ValueError, click.BadParameter) as error:
        raise click.BadParameter(str(error), param_hint=f"--{name.lower()}") from error
