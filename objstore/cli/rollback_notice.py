"""The notice that a command has ended the possibility of a rollback to the previous release."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any, Final

from objstore.cli.output import echo

__all__ = ["LEVEL_TIMEOUT_S", "rollback_notice"]

LEVEL_TIMEOUT_S: Final = 5.0


@asynccontextmanager
async def rollback_notice(
    read: Callable[[], Awaitable[Any]], *, is_reading: bool
) -> AsyncIterator[None]:
    """Compare the feature level before and after a command, even one that fails. `read` calls `GET feature-level`."""
    before = 0 if is_reading else await _level(read)
    try:
        yield
    finally:
        after = await _level(read) if before else 0
        if after > before:
            echo(
                f"The feature level rose from {before} to {after}, because the store now uses a new format. "
                "You can no longer roll back to a release without that level.",
                err=True,
            )


async def _level(read: Callable[[], Awaitable[Any]]) -> int:
    """Return 0 if the store has no release to go back to, or the server does not say."""
    with suppress(Exception):  # The command's own requests report what is wrong.
        found = await read()
        return int(found["level"]) if found["is_upgraded"] else 0
    return 0
