"""The notice that a command has ended the possibility of a rollback to the previous release."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from http.client import HTTPException

from objstore.cli.admin import api
from objstore.cli.errors import RequestError
from objstore.cli.output import echo
from objstore.model.features import SUPPORTED_LEVEL

__all__ = ["rollback_notice"]


@asynccontextmanager
async def rollback_notice(client: api.Client, *, is_reading: bool) -> AsyncIterator[None]:
    """Compare the feature level before and after a command, even one that fails."""
    before = None if is_reading else await _level(client)
    try:
        yield
    finally:
        if (
            before
            and before < SUPPORTED_LEVEL
            and (after := await _level(client))
            and after > before
        ):
            echo(
                f"The feature level rose from {before} to {after}, because the store now uses a new format. "
                "You can no longer roll back to a release without that level.",
                err=True,
            )


async def _level(client: api.Client) -> int | None:
    """Return None if the store has no release to go back to, or the server does not say."""
    with suppress(RequestError, OSError, HTTPException):
        found = api.decode(api.FeatureLevel, await client.api("GET", "feature-level", timeout_s=5))
        return found.level if found.is_upgraded else None
    return None
