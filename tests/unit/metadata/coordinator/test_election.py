"""The coordinator election, and the fencing of a former coordinator."""

from __future__ import annotations

import asyncio

import pytest

from objstore.metadata.coordinator.election import COORDINATOR_KEY, Election, TermStore
from objstore.model.errors import OperationAborted
from tests.kit.fakes.followed import following
from tests.kit.fakes.memory_etcd import MemoryEtcd


async def has_failed(node):
    return node == "a"


def test_former_coordinator_cannot_write_to_the_control_store(tmp_path):
    """A coordinator that was paused for a minute would otherwise act on outdated decisions."""

    async def scenario():
        async with following(tmp_path, MemoryEtcd()) as control:
            old, new = Election(control, "a", has_failed), Election(control, "b", has_failed)
            term = await old.term()
            store = TermStore(control, term)
            first = await store.put("a", b"1")
            assert (
                await store.put("a", b"2", expected_revision=0) is None
            )  # an ordinary revision conflict, not a lost term
            later = await new.term()
            with pytest.raises(OperationAborted):
                await store.put("a", b"2", expected_revision=first)
            with pytest.raises(OperationAborted):
                await store.delete("a")
            assert (await control.get("a")).value == b"1"
            assert await old.term() is None
            assert await TermStore(control, later).delete("a")

    asyncio.run(scenario())


def test_restarted_coordinator_starts_a_new_term(tmp_path):
    """Writes from before the restart may still be in flight, and must be fenced too."""

    async def scenario():
        async with following(tmp_path, MemoryEtcd()) as control:
            first = await Election(control, "a", has_failed).term()
            again = Election(control, "a", has_failed)
            second = await again.term()
            assert second.revision > first.revision
            assert await again.term() == second
            assert (await control.get(COORDINATOR_KEY)).revision == second.revision

    asyncio.run(scenario())
