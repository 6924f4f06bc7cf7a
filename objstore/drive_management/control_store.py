"""Opens the control store of a standalone node whose catalog is replicated. Each directory has a copy."""

from __future__ import annotations

from contextlib import AsyncExitStack

from objstore.cluster.control.replicated_store import ReplicatedControlStore
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.drive_management.directories import DataDirectories
from objstore.model.errors import ObjstoreError, StorageFull
from objstore.model.startup import StartupError
from objstore.observability.fatal_errors import end_process
from objstore.sqlite.overlay import overlaid

__all__ = ["open_control"]


async def open_control(
    stack: AsyncExitStack, directories: DataDirectories
) -> ReplicatedControlStore:
    """Open the replicated control store on the online directories. Raises `StartupError`."""
    paths = {
        str(data_dir.drive_id): overlaid(data_dir.directory / CONTROL_FILE_NAME)
        for data_dir in directories.listed
        if data_dir.drive is not None
    }
    store = ReplicatedControlStore(paths, on_fatal=end_process)
    try:
        return await stack.enter_async_context(store)
    except ObjstoreError as error:
        missing = (
            "mount the missing directories: a majority of the control store's replicas is required"
        )
        raise StartupError(
            f"the control store cannot be opened: {error}",
            next_step="free some space or inodes on the drives"
            if isinstance(error, StorageFull)
            else missing,
        ) from error
