"""The test of a catalog file after a lookup in it has failed."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing

import apsw

from objstore.metadata.catalog_files import Store
from objstore.metadata.replicas.reads.read_thread import FileFault, ReadThread
from objstore.model.errors import DriveUnavailable

__all__ = ["probe_file"]


async def probe_file(
    store: Store, on_hang: Callable[[Store], None], on_end: Callable[[Store], None]
) -> Exception | None:
    """Return the error that keeps the file from being read at all, if there is one.

    The read runs on a thread, because a lookup can also fail on a drive that hangs. See `ReadThread` for the callbacks.
    """

    async def read() -> None:
        thread.record_file(store)
        store.reader.partitions()

    with closing(ReadThread(on_hang, on_end)) as thread:
        try:
            await thread.run(read)
        except DriveUnavailable:
            return None
        except FileFault as fault:
            is_in_use = isinstance(fault.cause, apsw.ThreadingViolationError)
            return None if is_in_use else fault.cause
    return None
