"""A real etcd checks and writes a lineage stamp in the transaction of its change."""

from __future__ import annotations

import asyncio
import random
from contextlib import aclosing

import pytest

from objstore.cluster.control.store import Precondition, Stamp
from objstore.config.control_address import EtcdSettings
from objstore.etcd.client.store import EtcdControlStore
from objstore.model.errors import HistoryForgotten

pytestmark = pytest.mark.system


def test_a_stamp_follows_its_change_and_fences_an_older_state(etcd, tmp_path):
    async def scenario():
        settings = EtcdSettings(endpoints=(etcd.url,), key_prefix=f"{tmp_path}/")
        async with EtcdControlStore(settings, jitter=random.Random(1)) as store:
            revision = await store.put("z", b"1", stamp=Stamp(None, {"a": b""}))
            async with aclosing(store.watch_batches("", after_revision=revision - 1)) as batches:
                batch = await anext(batches)
            assert [(each.key, each.revision) for each in batch] == [
                ("z", revision),
                ("a", revision),
            ]
            with pytest.raises(HistoryForgotten):
                await store.put("z", b"2", stamp=Stamp(Precondition("a", revision + 1), {}))
            stamp = Stamp(Precondition("a", revision), {"a": b""})
            assert await store.put("z", b"2", expected_revision=0, stamp=stamp) is None
            assert await store.remove("absent", stamp=stamp) == 0
            await store.check_space()
            assert [item.revision for item in await store.list("")] == [revision, revision]
            assert await store.remove("z", stamp=stamp) == (await store.get("a")).revision

    asyncio.run(scenario())
