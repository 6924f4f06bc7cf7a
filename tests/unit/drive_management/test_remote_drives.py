"""The drives of a cluster as one node sees them. Those of an unreachable node must fail immediately."""

from __future__ import annotations

import asyncio

import msgspec
import pytest

from objstore.cluster.failure_detector import Health
from objstore.drive_management import remote_drives as module
from objstore.drive_management.drive_list import PublishedDirectory, digest_of
from objstore.drive_management.remote_drives import DIRECTORIES, ClusterDrives
from objstore.model.errors import DriveUnavailable, Unavailable
from objstore.model.names import DriveId, NodeId
from objstore.replication.remote_drive import RemoteDrive
from objstore.runtime.tasks import Changes, background
from objstore.storage.offline_drive import OfflineDrive
from objstore.storage.slow_drive_rules import DriveReport
from tests.kit.fakes.virtual_time import run_in_virtual_time

STORE = "s"


class FakePeer:
    """A remote node whose drive list and health the test controls."""

    def __init__(self, name):
        self.address = f"{name}:1"
        self.node_id = NodeId(name)
        self.is_connected = True
        self.state = Health.ALIVE
        self.sites = []

    def has(self, slot, drive_id, cause=""):
        self.sites = [PublishedDirectory(DriveId(slot), DriveId(drive_id), "/d", cause)]

    async def call(self, method, body=b"", *, deadline_s):
        if not self.is_connected:
            raise Unavailable
        assert (method, body) == (DIRECTORIES.name, STORE.encode())
        return msgspec.msgpack.encode(self.sites)


class Verdicts:
    """A failure detector that reports the state of the fake peers."""

    def __init__(self, *peers):
        self.others = peers
        self.watch = self
        self.changes, self.drive_digests = Changes(), {}

    def views(self):
        return []

    def health(self, node):
        return next(peer.state for peer in self.others if peer.node_id == node)


def test_remote_drive_client_is_reused_until_the_drive_is_reformatted_with_a_new_id() -> None:
    """Shards written before a wipe must not count as present."""

    async def scenario():
        peer = FakePeer("far")
        drives = ClusterDrives(STORE, [peer], Verdicts(peer), {})

        async def see(drive_id, cause=""):
            peer.has("slot", drive_id, cause)
            await drives.poll()
            return drives["slot"]

        first = await see("one")
        assert isinstance(first, RemoteDrive)
        assert await see("one") is first
        with pytest.raises(DriveUnavailable, match="unplugged"):
            await (await see("one", "unplugged")).ping()
        assert (await see("two")).drive_id == "two"

    asyncio.run(scenario())


@pytest.mark.parametrize("way", ["disconnected", "silent"])
def test_drives_of_unreachable_node_are_offline_until_it_returns(way, monkeypatch) -> None:
    """Otherwise every write would wait for a timeout."""
    monkeypatch.setattr(module, "_HEALTH_S", 0.001)

    async def until_offline(drives, *, wanted):
        while isinstance(drives["slot"], OfflineDrive) != wanted:  # noqa: ASYNC110 - there is no event to wait for
            await asyncio.sleep(0)

    def turn(peer, *, is_there):
        if way == "silent":
            peer.state = Health.ALIVE if is_there else Health.DOWN
        else:
            peer.is_connected = is_there

    async def scenario():
        peer, own = FakePeer("far"), {DriveId("own"): object()}
        peer.has("slot", "one")
        drives = ClusterDrives(STORE, [peer], Verdicts(peer), own)
        await drives.poll()
        async with asyncio.TaskGroup() as group:
            following = group.create_task(drives.follow())
            for _ in range(2):
                assert isinstance(drives["slot"], RemoteDrive)
                turn(peer, is_there=False)
                await until_offline(drives, wanted=True)
                with pytest.raises(DriveUnavailable, match="far:1 does not respond"):
                    await drives["slot"].ping()
                assert list(drives) == ["own", "slot"]
                turn(peer, is_there=True)
                await until_offline(drives, wanted=False)
            following.cancel()

    asyncio.run(scenario())


def test_list_is_fetched_only_when_a_heartbeat_shows_another_one() -> None:
    async def scenario():
        peer = FakePeer("far")
        drives = ClusterDrives(STORE, [peer], verdicts := Verdicts(peer), {})

        async def beat():
            verdicts.drive_digests["far"] = digest_of(*peer.sites)
            verdicts.changes.notify()
            await asyncio.sleep(1.1)

        async with background(drives.follow):
            peer.has("slot", "one")
            await beat()
            peer.has("slot", "two")
            await asyncio.sleep(60)
            assert drives["slot"].drive_id == "one"
            await beat()
            assert drives["slot"].drive_id == "two"
            peer.sites = [msgspec.structs.replace(peer.sites[0], report=DriveReport(stalled_s=0.5))]
            await beat()
            assert drives.reports()["two"].stalled_s == 0.5

    run_in_virtual_time(scenario())


def test_node_with_offline_drive_is_polled_more_often(monkeypatch) -> None:
    """If another node fails just after the drive returns, writes need it."""
    monkeypatch.setattr(module, "_HEALTH_S", 0.001)
    monkeypatch.setattr(module, "_OFFLINE_POLL_S", 0.002)

    async def scenario():
        peer = FakePeer("far")
        peer.has("slot", "one", "unplugged")
        drives = ClusterDrives(STORE, [peer], Verdicts(peer), {})
        await drives.poll()
        async with asyncio.TaskGroup() as group:
            following = group.create_task(drives.follow())
            peer.has("slot", "one")
            while isinstance(drives["slot"], OfflineDrive):  # noqa: ASYNC110 - there is no event to wait for
                await asyncio.sleep(0)
            following.cancel()

    monkeypatch.setattr(module, "_POLL_S", 1_000.0)
    asyncio.run(asyncio.wait_for(scenario(), 60.0))


def test_drive_moved_to_another_node_stays_usable_although_the_old_node_reports_it_missing() -> (
    None
):
    """The old node keeps reporting it as missing."""

    async def scenario():
        before, after = FakePeer("before"), FakePeer("after")
        before.has("slot", "one", "not there")
        after.has("slot", "one")
        for peers in ((before, after), (after, before)):
            drives = ClusterDrives(STORE, peers, Verdicts(*peers), {})
            await drives.poll()
            assert isinstance(drives["slot"], RemoteDrive)

    asyncio.run(scenario())


def test_drive_mapping_follows_joining_and_leaving_nodes() -> None:
    async def scenario():
        leaving, joining = FakePeer("leaving"), FakePeer("joining")
        leaving.has("old", "one")
        joining.has("new", "two")
        peers = [leaving]
        drives = ClusterDrives(STORE, peers, verdicts := Verdicts(leaving, joining), {})
        await drives.poll()
        assert list(drives) == ["old"]
        async with background(drives.follow):
            peers[:] = [joining]
            verdicts.changes.notify()
            while list(drives) != ["new"]:  # noqa: ASYNC110 - there is no event to wait for
                await asyncio.sleep(0.01)

    asyncio.run(asyncio.wait_for(scenario(), 60.0))
