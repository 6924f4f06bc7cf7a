"""The office of the steward: who gets it, and that whoever lost it changes nothing."""

from __future__ import annotations

import asyncio

import pytest

from objstore.metadata.coordinator.election import COORDINATOR_KEY, Election, TermStore
from objstore.model.errors import OperationAborted
from tests.kit.fakes.followed import following
from tests.kit.fakes.memory_etcd import MemoryEtcd


async def has_failed(node):
    return node == "a"


def test_whoever_lost_the_office_changes_nothing(tmp_path):
    """A steward that stood still for a minute goes on with what he had decided before."""

    async def scenario():
        async with following(tmp_path, MemoryEtcd()) as control:
            old, new = Election(control, "a", has_failed), Election(control, "b", has_failed)
            term = await old.term()
            store = TermStore(control, term)
            first = await store.put("a", b"1")
            assert (
                await store.put("a", b"2", expected_revision=0) is None
            )  # that is not for the office
            later = await new.term()
            with pytest.raises(OperationAborted):
                await store.put("a", b"2", expected_revision=first)
            with pytest.raises(OperationAborted):
                await store.delete("a")
            assert (await control.get("a")).value == b"1"
            assert await old.term() is None
            assert await TermStore(control, later).delete("a")

    asyncio.run(scenario())


def test_another_life_of_the_same_node_begins_a_term_of_its_own(tmp_path):
    """What the earlier life sent may still be on its way, and must be as void as that of another node."""

    async def scenario():
        async with following(tmp_path, MemoryEtcd()) as control:
            first = await Election(control, "a", has_failed).term()
            again = Election(control, "a", has_failed)
            second = await again.term()
            assert second.revision > first.revision
            assert await again.term() == second
            assert (await control.get(COORDINATOR_KEY)).revision == second.revision

    asyncio.run(scenario())
