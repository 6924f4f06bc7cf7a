"""The setting `throwaway`: a lenient, unsynced test server that the ordinary command line starts."""

from __future__ import annotations

import atexit
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec import structs

from objstore.config.settings import Settings
from objstore.model.startup import StartupError
from objstore.storage.scratch_folder import ScratchFolder
from objstore.testing.process.any_credentials import accept_any_credentials
from objstore.testing.process.lenient import lenient_settings, relax_limits
from objstore.testing.process.unsynced import stop_syncing

if TYPE_CHECKING:
    from objstore.cli.swap.start import OpenNode
    from objstore.observability.health import Readiness
    from objstore.server.node import Node

__all__ = ["relax_limits", "throwaway_node"]

_NOTICE: Final = (
    "THROWAWAY     For tests only. Nothing is synced, and all data is deleted when the server stops. "
    "Any made-up credentials give full access to anyone who can reach it."
)


def throwaway_node(settings: Settings, open_node: OpenNode) -> tuple[Settings, OpenNode]:
    """Patch this process, and return the settings and the opener of a new, temporary store. Raises `StartupError`."""
    try:
        scratch = ScratchFolder()
    except OSError as error:
        raise StartupError(
            f"the temporary data directory cannot be created: {error}",
            next_step="set TMPDIR to a writable directory; in a read-only container, use `docker run --tmpfs /tmp`",
        ) from error
    atexit.register(scratch.close)
    stop_syncing()
    accept_any_credentials()
    storage = replace(settings.storage, dirs=(scratch.path,))
    if storage.trash_retention_s == Settings().storage.trash_retention_s:
        storage = replace(storage, trash_retention_s=60.0)  # long enough for downloads in flight
    settings = replace(
        settings, storage=storage, s3=replace(settings.s3, signature_v2=True), dev=True
    )
    return lenient_settings(settings, scratch.path), partial(_open, open_node)


@asynccontextmanager
async def _open(
    open_node: OpenNode, settings: Settings, readiness: Readiness
) -> AsyncIterator[Node]:
    async with open_node(settings, readiness) as node:
        notices = (one for one in node.notices if not one.startswith("Durability"))
        yield structs.replace(node, notices=(_NOTICE, *notices))
