"""A control store that follows another one, as a node of a cluster has it."""

from __future__ import annotations

import asyncio
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from objstore.cluster.control.store import ControlSource
from objstore.etcd.mirror.etcd_mirror import EtcdMirror

__all__ = ["following"]


@asynccontextmanager
async def following(directory: Path, source: ControlSource) -> AsyncIterator[EtcdMirror]:
    """Open the store over a file in the directory, and let it follow until the end; a blank one is filled first.

    Raises at the end what would have ended the process.
    """
    failures: list[Exception] = []
    async with EtcdMirror(
        directory / "control.sqlite", source, jitter=random.Random(1), on_fatal=failures.append
    ) as store:
        store.find_relay = lambda: None
        task = asyncio.get_running_loop().create_task(store.follow())
        try:
            if await store.revision() == 0:
                await store.loaded.wait()
            yield store
        finally:
            task.cancel()
            await asyncio.wait([task])
    for failure in failures:
        raise failure
