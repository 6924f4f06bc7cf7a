"""The placeholder for an offline drive."""

from __future__ import annotations

import inspect

import anyio
import pytest

from objstore.model.errors import DriveUnavailable
from objstore.model.names import DriveId
from objstore.storage.drive import Drive
from objstore.storage.offline_drive import OfflineDrive

ARGUMENTS = {
    "write": ([],),
    "write_batch": ([],),
    "read_batch": ([], 0),
    "link": ([],),
    "stat": (None,),
    "verify": (None,),
    "delete": ([],),
    "purge_trash": (0,),
    "list_page": (0,),
}
OPERATIONS = sorted(
    name
    for name, _ in inspect.getmembers(Drive, inspect.iscoroutinefunction)
    if not name.startswith("_")
)


@pytest.mark.parametrize("operation", OPERATIONS)
def test_every_operation_raises_an_error_that_says_why_the_drive_is_offline(operation):
    """The store then uses other drives, and the operator sees the cause."""
    drive = OfflineDrive(DriveId("d7"), "directory lost its identity")
    named = {"start": 0, "length": 1} if operation == "read" else {}
    positional = (None,) if operation == "read" else ARGUMENTS.get(operation, ())

    async def story():
        await getattr(drive, operation)(*positional, **named)

    with pytest.raises(DriveUnavailable, match="lost its identity") as caught:
        anyio.run(story)
    assert caught.value.detail["drive"] == "d7"


def test_page_cache_read_on_an_offline_drive_returns_none():
    """The caller falls back to `read`, which reports the cause."""
    drive = OfflineDrive(DriveId("d7"), "away")
    assert drive.read_cached(None, start=0, length=1) is None


def test_offline_drive_keeps_its_id():
    """Rings and extents refer to the drive by it."""
    assert OfflineDrive(DriveId("d7"), "away").drive_id == "d7"
