"""The permit to store packed records in a cluster, which depends on the cluster feature level.

Older releases refuse a catalog file that has packed records. An ordinary upload must not prevent a rollback, so it never raises
the level of an upgraded cluster. Its record stays in the plain form until the level has risen for another reason.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import Final

from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import FeatureGate, mirrored_level
from objstore.metadata.sqlite.packed_records import PackingPermit
from objstore.model.errors import ObjstoreError
from objstore.model.features import PACKED_RECORDS

__all__ = ["grant_on_request", "initial_permit"]

_CHECK_AGAIN_S: Final = 2.0


async def initial_permit(control: ControlStore, requested: asyncio.Event) -> PackingPermit:
    return PackingPermit(
        is_granted=await mirrored_level(control) >= PACKED_RECORDS.level,
        request=partial(_set_from_thread, asyncio.get_running_loop(), requested),
    )


async def grant_on_request(
    permit: PackingPermit, control: ControlStore, requested: asyncio.Event
) -> None:
    """Check the feature level whenever a catalog file has long records to store. Return once the permit is granted."""
    gate = FeatureGate(control)
    while not permit.is_granted:
        await requested.wait()
        requested.clear()
        with suppress(ObjstoreError, TimeoutError):
            permit.is_granted = await gate.is_available(PACKED_RECORDS)
        if not permit.is_granted:
            await asyncio.sleep(_CHECK_AGAIN_S)


def _set_from_thread(loop: asyncio.AbstractEventLoop, event: asyncio.Event) -> None:
    if not event.is_set():
        with suppress(RuntimeError):  # The loop has been closed.
            loop.call_soon_threadsafe(event.set)
