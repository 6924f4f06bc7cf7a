"""What a node sees when somebody has a cluster checked while it is used."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

from objstore.drive_management.drive_list import PublishedDirectory
from objstore.integrity.cluster_check import CheckRequest, ClusterCheck
from objstore.metadata.sqlite.reference_scan_by_key import Reference
from objstore.model.errors import DriveUnavailable, ShardMissing
from objstore.model.names import BucketId, DataId, DriveId, ObjectKey, PartitionId, VersionId
from objstore.model.objects import Extent, Scheme

PAIR = Scheme(k=1, m=1)
BUCKET = BucketId(bytes(16))


class Drives(dict):
    """Two drives on other machines."""

    def others(self):
        return [PublishedDirectory(slot, slot, f"far /{slot}", "") for slot in self]


class Drive:
    """Fails as it is told."""

    def __init__(self, error=None):
        self.error = error

    async def verify(self, shard):
        if self.error is not None:
            raise self.error


def reference(name):
    """Return an object of 10 bytes with two copies."""
    extent = Extent(DataId(name.encode().ljust(16)), 0, 10, 10, PAIR, 1)
    return Reference(extent, BUCKET, ObjectKey(name.encode()), VersionId("null"))


def seen(pages, **drives):
    """Return what is seen of a catalogue that gives these pages, one each time."""

    async def readable(_partition, _after, *, limit):
        return pages.pop(0) if len(pages) > 1 else pages[0], None

    async def catch_up(_version):
        pass

    async def names():
        return {BUCKET: "photos"}

    async def no_items(_prefix, **_page):
        return []

    slots = [DriveId(name) for name in drives]
    check = ClusterCheck(
        SimpleNamespace(catalog=SimpleNamespace(readable=readable), map=SimpleNamespace(ring=None)),
        Drives(drives),
        SimpleNamespace(catch_up=catch_up, homes=lambda _block, _version, _width: slots),
        SimpleNamespace(listed=[]),
        SimpleNamespace(others=[], views=lambda: [SimpleNamespace(state="self", address="here")]),
        names,
        SimpleNamespace(list=no_items),
    )
    return asyncio.run(check.look(CheckRequest(PartitionId(0))))


def test_what_is_deleted_while_it_is_looked_at_is_no_fault():
    """A check of a store in use that cries wolf is not run a second time."""
    cat, dog = reference("cat"), reference("dog")
    told = seen([[cat, dog], [dog]], a=Drive(), b=Drive(ShardMissing()))
    assert told.unreadable == []
    assert len(told.drives["far /b"].missing) == 1
    assert told.drives["far /a"].shards == 2


def test_an_object_without_any_copy_is_named():
    """Whoever has to bring it back from a backup wants its name, and the machine that may still have it."""
    told = seen(
        [[reference("cat")]], a=Drive(DriveUnavailable("unplugged")), b=Drive(ShardMissing())
    )
    assert told.unreadable == ["photos/cat"]
    assert told.drives["far /a"].problem == "unplugged"
