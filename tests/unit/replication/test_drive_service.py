"""What a node does with questions about its drives."""

from __future__ import annotations

import anyio
import pytest

from objstore.model.errors import CorruptRecord, DriveUnavailable
from objstore.model.instant import Instant
from objstore.model.names import DataId, DriveId
from objstore.model.objects import Scheme
from objstore.replication.drive_calls import PING, WRITE, OfDrive, Shards
from objstore.replication.drive_service import DriveService
from objstore.storage import ShardHeader, ShardId
from tests.kit.fakes.memory_drive import MemoryDrive
from tests.kit.fakes.router_client import RouterClient, router_with


class Clock:
    def now(self):
        return Instant(1)


def ask(drives, method, request, payload=b""):
    client = RouterClient(router_with(DriveService(drives).register))
    return anyio.run(method.call, client, request, [payload])


def test_a_drive_that_took_the_place_of_another_is_not_taken_for_it():
    """A gateway that has not heard of it would count its shard as stored in a drive that is filled from the others."""
    drives = {DriveId("slot"): MemoryDrive(DriveId("new life"), Clock())}
    ask(drives, PING, OfDrive("new life"))
    for gone in ("slot", "old life"):
        with pytest.raises(DriveUnavailable):
            ask(drives, PING, OfDrive(gone))


def test_shards_that_are_not_whole_are_refused():
    """Cut at the wrong place, the bytes of one would be stored, with a right checksum, under the name of the next."""
    drive = MemoryDrive(DriveId("d"), Clock())
    headers = tuple(
        ShardHeader(ShardId(DataId(b"\x01" * 16), 0, block, 0), Scheme(1, 0), 3, 3)
        for block in range(2)
    )
    for payload in (b"abcde", b"abcdefg"):
        with pytest.raises(CorruptRecord):
            ask({drive.drive_id: drive}, WRITE, Shards("d", headers), payload)
    assert not drive.files
