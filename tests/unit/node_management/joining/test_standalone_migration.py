"""A store of one machine on its way into a cluster: whole at each moment, and never opened by two."""

from __future__ import annotations

import asyncio

import msgspec
import pytest

from objstore.cluster.control.keys import ROOT_KEYS_KEY
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME, SqliteControlStore
from objstore.cluster.control.store import CLUSTER_KEY
from objstore.cluster.drive_records import DRIVES, DriveRecord, records_in
from objstore.cluster.peers.secret import new_secret
from objstore.cluster.stored_rings import METADATA_RINGS, read_rings
from objstore.config.settings import Settings, StorageSettings
from objstore.drive_management.startup.control_mirror import FOLDER
from objstore.drive_management.startup.discovery import discover_directories
from objstore.drive_management.startup.plan import decide
from objstore.metadata.cluster_catalog.bootstrap import FOUNDED
from objstore.model.names import DriveId, NodeId
from objstore.model.startup import StartupError
from objstore.node_management.joining.bootstrap import Bootstrapper, bootstrap_cluster
from objstore.node_management.joining.standalone_migration import forget_control, standalone_store
from objstore.node_management.local.replicas import STORES
from objstore.operating_system.clock import SystemClock
from objstore.storage.layout import read_identity
from objstore.storage.system_calls import SYSTEM
from tests.kit.machines.old_stores import unpack_store

pytestmark = pytest.mark.usefixtures("tiny_layout")

SECRET = new_secret(bytes(32))
BUCKET = "buckets/objects"


class Cut(Exception):
    """The power fails."""


class Etcd:
    """`ControlStore` that takes nothing from the first write of a key on."""

    def __init__(self, control, last):
        self._control = control
        self._last = last
        self._is_cut = False
        self.get, self.list, self.delete = control.get, control.list, control.delete

    async def put(self, key, value, *, expected_revision=None):
        self._is_cut |= key == self._last
        if self._is_cut:
            raise Cut(key)
        return await self._control.put(key, value, expected_revision=expected_revision)


def opening(directories):
    return standalone_store(
        Settings(storage=StorageSettings(dirs=tuple(directories))), SystemClock(), SYSTEM
    )


async def grow(directories, etcd):
    async with opening(directories) as before:
        await bootstrap_cluster(etcd, Bootstrapper(before, SECRET))


def start_alone(directories):
    """Decide as a start without the cluster does."""
    return decide(*discover_directories(directories))


@pytest.mark.parametrize("count", [1, 3])
def test_what_is_cut_off_goes_on(tmp_path, count):
    """The machine dies at each step. Until the store is noted to be a part of the cluster it can be used alone, and changed."""
    directories = unpack_store(tmp_path, count)
    store_id = read_identity(directories[0]).cluster_id

    async def scenario():
        async with SqliteControlStore.open(tmp_path / "etcd.sqlite") as control:
            for last in ("cluster/begun", BUCKET, "rings/data/00000001", ROOT_KEYS_KEY):
                with pytest.raises(Cut):
                    await grow(directories, Etcd(control, last))
                assert start_alone(directories).store == store_id
                async with opening(directories) as alone:
                    await alone.control.put("buckets/late", last.encode())
                    await alone.control.delete("buckets/versions")
            with pytest.raises(Cut):
                await grow(directories, Etcd(control, CLUSTER_KEY))
            with pytest.raises(StartupError, match="part of a cluster") as refusal:
                start_alone(directories)
            assert "--join" in refusal.value.next_step
            await grow(directories, control)
            assert (await control.get(CLUSTER_KEY)).value.decode() == store_id
            assert (await control.get("buckets/late")).value.decode() == ROOT_KEYS_KEY
            assert await control.get("buckets/versions") is None
            assert await control.get(BUCKET)

    asyncio.run(scenario())


@pytest.mark.parametrize("count", [1, 2, 3])
def test_the_cluster_knows_where_everything_is(tmp_path, count):
    """A drive that nobody is known to have would be taken in as a new one, and its catalogue thrown away."""
    directories = unpack_store(tmp_path, count)
    whole = 1 if count < 3 else 3

    async def scenario():
        async with SqliteControlStore.open(tmp_path / "etcd.sqlite") as control:
            await grow(directories, control)
            records = records_in(await control.list(DRIVES))
            [node] = {record.node for record in records.values()}
            [ring] = (await read_rings(control, METADATA_RINGS)).values()
            assert {member.node for member in ring.members} == {node}
            assert len(ring.members) == ring.width == whole
            assert len(await control.list(STORES)) == whole
            assert (await control.get(FOUNDED) is not None) == (count == 3)
        async with opening(directories) as before:
            assert before.node == node

    asyncio.run(scenario())


def test_drives_that_other_machines_had_in_the_store_stay_theirs(tmp_path):
    """Machines of one list had all names on the first one, and data on all: each comes with what it has."""
    directories = unpack_store(tmp_path, 1)
    far = DriveRecord(DriveId("d" * 32), "/mnt/a", node=NodeId("far"))

    async def scenario():
        async with opening(directories) as before:
            await before.control.put(DRIVES + far.drive_id, msgspec.json.encode(far))
        async with SqliteControlStore.open(tmp_path / "etcd.sqlite") as control:
            await grow(directories, control)
            assert records_in(await control.list(DRIVES))[far.drive_id] == far
            [ring] = (await read_rings(control, METADATA_RINGS)).values()
            assert far.drive_id not in {member.drive for member in ring.members}
            assert await control.get(STORES + far.drive_id) is None

    asyncio.run(scenario())


def test_a_store_that_has_to_be_mended_first_says_so(tmp_path):
    """A first start that was cut off has nothing to bring, and half of a replicated catalogue is none."""
    directories = unpack_store(tmp_path, 3)

    async def scenario():
        async with opening(directories) as before:
            await before.control.delete(FOUNDED)
        with pytest.raises(StartupError, match="replicated catalog is unfinished"):
            await grow(directories, None)
        with pytest.raises(StartupError, match="too few of the store's directories"):
            await grow(directories[:1], None)

    asyncio.run(scenario())


def test_what_the_cluster_has_is_forgotten_here(tmp_path):
    """An older program would open it as if nothing had happened; a start alone says what to do instead."""
    [directory] = unpack_store(tmp_path, 1)

    async def scenario():
        (directory / FOLDER).mkdir()
        async with SqliteControlStore.open(directory / FOLDER / CONTROL_FILE_NAME) as control:
            await control.put(CLUSTER_KEY, b"5" * 32)
        async with opening([directory]) as before:
            assert before is None

    asyncio.run(scenario())
    forget_control([directory])
    assert not list(directory.glob(f"{CONTROL_FILE_NAME}*"))
    with pytest.raises(StartupError, match="part of a cluster"):
        start_alone([directory])


def test_etcd_belongs_to_somebody_else(tmp_path):
    """What an unfinished founding has left is replaced; anything else below the prefix is not for this to touch."""

    async def scenario():
        async with SqliteControlStore.open(tmp_path / "etcd.sqlite") as control:
            await control.put("registry/pods", b"of others")
            with pytest.raises(StartupError, match="registry/pods") as refusal:
                await bootstrap_cluster(control, Bootstrapper(None, SECRET))
            assert "prefix" in refusal.value.next_step
            assert len(await control.list("")) == 1

    asyncio.run(scenario())
