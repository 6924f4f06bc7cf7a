"""The office of the steward: who gets it, and that whoever lost it changes nothing."""

from __future__ import annotations

import asyncio

import pytest

from objstore.metadata.coordinator.election import COORDINATOR_KEY, Election, TermStore
from objstore.model.errors import OperationAborted
from tests.kit.fakes.followed import following
from tests.kit.fakes.memory_etcd import MemoryEtcd

NODES = ("a", "b", "c", "d")


def asked(*nodes):
    async def ask(_about):
        return nodes

    return ask


def test_whoever_lost_the_office_changes_nothing(tmp_path):
    """A steward that stood still for a minute goes on with what he had decided before."""

    async def scenario():
        async with following(tmp_path, MemoryEtcd()) as control:
            old, new = Election(control, "a"), Election(control, "b")
            term = await old.term(NODES, lambda _node: False, asked())
            store = TermStore(control, term)
            first = await store.put("a", b"1")
            assert (
                await store.put("a", b"2", expected_revision=0) is None
            )  # that is not for the office
            assert await new.term(NODES, lambda _node: False, asked("c")) is None
            assert await new.term(NODES, lambda _node: True, asked()) is None
            later = await new.term(NODES, lambda _node: True, asked("c"))
            with pytest.raises(OperationAborted):
                await store.put("a", b"2", expected_revision=first)
            with pytest.raises(OperationAborted):
                await store.delete("a")
            assert (await control.get("a")).value == b"1"
            assert await old.term(NODES, lambda _node: False, asked()) is None
            assert await TermStore(control, later).delete("a")

    asyncio.run(scenario())


def test_another_life_of_the_same_node_begins_a_term_of_its_own(tmp_path):
    """What the earlier life sent may still be on its way, and must be as void as that of another node."""

    async def scenario():
        async with following(tmp_path, MemoryEtcd()) as control:
            first = await Election(control, "a").term(NODES, lambda _node: False, asked())
            again = Election(control, "a")
            second = await again.term(NODES, lambda _node: False, asked())
            assert second.revision > first.revision
            assert await again.term(NODES, lambda _node: False, asked()) == second
            assert (await control.get(COORDINATOR_KEY)).revision == second.revision

    asyncio.run(scenario())
