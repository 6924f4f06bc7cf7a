"""The root keys that all nodes of a cluster have."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from objstore.cluster.control.keys import ROOT_KEYS_KEY
from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.peers.secret import new_secret
from objstore.config.root_keys import STORE_KEY_FILE, key_file_text
from objstore.drive_management.store_key import RESET_FILE
from objstore.model.startup import StartupError
from objstore.node_management.joining.shared_root_keys import shared_root_keys
from tests.kit.fakes.sealed_users import add_user, secret_of

OLD, NEW = new_secret(bytes(32)), new_secret(bytes(range(32)))


def test_nodes_that_start_at_once_have_the_same_keys(tmp_path):
    """Clients sign for the store, whichever node they reach; secrets of users are sealed with one key."""

    async def scenario():
        directories = [tmp_path / name for name in "ab"]
        for directory in directories:
            directory.mkdir()
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            first, second = await asyncio.gather(
                *(shared_root_keys(control, [OLD], [d]) for d in directories)
            )
            assert first.secret_key.reveal() == second.secret_key.reveal()
            assert first.store_key.reveal() == second.store_key.reveal()
            assert len({(directory / STORE_KEY_FILE).read_text() for directory in directories}) == 1
            assert not any(
                first.secret_key.reveal().encode() in item.value for item in await control.list("")
            )

    asyncio.run(scenario())


def test_a_node_finds_keys_that_another_one_made_just_now(tmp_path):
    """Its own copy of the control store may not have them yet: one of three first starts was refused for another secret."""

    async def scenario():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            first = await shared_root_keys(control, [OLD], [])

            async def nothing_yet(_prefix):
                return []

            behind = SimpleNamespace(get=control.get, put=control.put, list=nothing_yet)
            second = await shared_root_keys(behind, [OLD], [])
            assert second.store_key.reveal() == first.store_key.reveal()

    asyncio.run(scenario())


@pytest.mark.parametrize("both", [[OLD, NEW], [NEW, OLD]])
def test_a_new_cluster_secret_opens_the_keys_and_the_old_one_no_more(tmp_path, both):
    """Nodes are restarted with both, then with the new one alone. The old one was changed because somebody may have it."""

    async def scenario():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:

            async def start(*secrets):
                return await shared_root_keys(control, secrets, [])

            keys = await start(OLD)
            with pytest.raises(StartupError, match="a different cluster secret"):
                await start(NEW)
            for secrets in (both, both, [NEW], both, [NEW]):
                assert (await start(*secrets)).store_key.reveal() == keys.store_key.reveal()
            with pytest.raises(StartupError, match="a different cluster secret"):
                await start(OLD)

    asyncio.run(scenario())


def test_the_shared_keys_and_the_copies_of_a_node_repair_each_other(tmp_path):
    """A cluster with sealed secrets never gets a new store key unasked, whichever of the two is lost."""
    file = tmp_path / STORE_KEY_FILE

    async def scenario():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:

            async def start(secret=OLD):
                return await shared_root_keys(control, [secret], [tmp_path])

            keys, intact = await start(), file.read_bytes()
            keys.file.write_text(key_file_text(keys.pair))
            await add_user(control, "app", bytes.fromhex(keys.store_key.reveal()))
            file.write_text("0" * 64)
            assert (await start(), file.read_bytes()) == (keys, intact)

            await control.delete(ROOT_KEYS_KEY)
            file.unlink()
            with pytest.raises(StartupError, match="no intact copy of the store key"):
                await start()
            file.write_bytes(intact)
            assert await start() == keys

            with pytest.raises(StartupError, match=RESET_FILE):
                await start(NEW)
            (tmp_path / RESET_FILE).touch()
            assert await start(NEW) == keys
            assert await secret_of(control, "app", bytes.fromhex(intact.decode())) == "of app"
            with pytest.raises(StartupError, match="a different cluster secret"):
                await start(OLD)

    asyncio.run(scenario())
