"""The cluster feature level rises on first use, and only when every node supports it."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace

from objstore.cluster import feature_level
from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.cluster.control.store import CLUSTER_KEY
from objstore.cluster.feature_level import (
    LEVEL_KEY,
    NEW_CLUSTER_KEY,
    FeatureGate,
    Finalized,
    OutdatedNode,
    join_level,
)
from objstore.cluster.nodes import ABSENT, DRAINED, NEW, NODES, REMOVED, record_node
from objstore.model.errors import InvalidArgument, UpgradeIncomplete
from objstore.model.features import SUPPORTED_LEVEL, Feature
from objstore.model.startup import StartupError

SECOND, THIRD = Feature("something", 2, ()), Feature("something later", 3, ())


class Cluster:
    """A control store that nodes of several releases join."""

    def __init__(self, control, monkeypatch):
        self.control, self.gate, self._monkeypatch = control, FeatureGate(control), monkeypatch

    async def start(self, **levels):
        for node, level in levels.items():
            with self._monkeypatch.context() as patch:
                patch.setattr(feature_level, "SUPPORTED_LEVEL", level)
                await join_level(self.control, node)

    async def mark(self, node, out):
        await record_node(self.control, node, lambda record: replace(record, out=out))


@pytest.fixture
def run(tmp_path, monkeypatch):
    async def main(story):
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            await control.put(CLUSTER_KEY, b"cluster")
            await story(Cluster(control, monkeypatch))

    return lambda story: asyncio.run(main(story))


def test_feature_level_rises_when_a_new_feature_is_first_used_after_all_nodes_are_upgraded(run):
    async def story(cluster):
        await cluster.start(a=1, b=1, c=1)
        await cluster.start(a=2)
        before = await cluster.control.revision()
        with pytest.raises(UpgradeIncomplete, match="older version: b, c. Finish"):
            await cluster.gate.require(SECOND)
        assert await cluster.control.revision() == before
        await cluster.start(b=2, c=3)
        await cluster.start(a=1)  # A rollback is possible until the first use.
        with pytest.raises(UpgradeIncomplete, match="older version: a. "):
            await cluster.gate.require(SECOND)
        await cluster.start(a=2)
        assert await cluster.gate.level() == 1
        await asyncio.gather(*(cluster.gate.require(SECOND) for _ in range(20)))
        before = await cluster.control.revision()
        await cluster.gate.require(SECOND)
        await cluster.start(c=3)
        assert (await cluster.gate.level(), await cluster.control.revision()) == (2, before)
        for node in ("a", "new"):
            with pytest.raises(StartupError, match="feature level is 2"):
                await cluster.start(**{node: 1})
        await cluster.start(a=3, b=3)
        await cluster.gate.require(THIRD)  # The node that was refused does not hold it back.
        assert await cluster.gate.level() == 3

    run(story)


@pytest.mark.parametrize("out", ["", NEW, DRAINED, ABSENT])
def test_old_node_blocks_a_higher_feature_level_until_it_is_removed(run, out):
    """A node that is offline or holds no data may still serve clients."""

    async def story(cluster):
        await cluster.start(a=SUPPORTED_LEVEL, b=1)
        await cluster.mark("b", out)
        await cluster.mark("never started", "")
        assert (await cluster.gate.status()).outdated == (OutdatedNode("b", "", 1, False),)
        with pytest.raises(UpgradeIncomplete):
            await cluster.gate.require(SECOND)
        await cluster.mark("b", REMOVED)
        await cluster.gate.require(SECOND)
        assert (await cluster.gate.status()).outdated == (OutdatedNode("b", "", 1, True),)

    run(story)


def test_leftover_node_record_does_not_block_a_standalone_feature_level_increase(run):
    async def story(cluster):
        await cluster.control.delete(CLUSTER_KEY)
        await cluster.start(earlier=1, own=2)
        await cluster.gate.require(SECOND)

    run(story)


@pytest.mark.parametrize("node", ["a", "new"])
@pytest.mark.parametrize("step", range(8))
def test_race_between_an_old_node_starting_and_a_feature_level_increase_has_exactly_one_winner(
    run, node, step
):
    """The old node starts after the gate's nth control-store call. Exactly one of the two succeeds."""

    async def story(cluster):
        await cluster.start(a=2, b=2)
        calls, started = [], []

        class Interrupted:
            def __getattr__(self, name):
                async def call(*arguments, **named):
                    result = await getattr(cluster.control, name)(*arguments, **named)
                    calls.append(name)
                    if len(calls) == step + 1:
                        outcome = await asyncio.gather(
                            cluster.start(**{node: 1}), return_exceptions=True
                        )
                        started.append(outcome == [None])
                    return result

                return call

        (error,) = await asyncio.gather(
            FeatureGate(Interrupted()).require(SECOND), return_exceptions=True
        )
        outcome = (started, type(error), await cluster.gate.level())
        assert outcome in (([True], UpgradeIncomplete, 1), ([False], type(None), 2))

    run(story)


def test_feature_level_increase_detects_a_downgraded_node_despite_a_stale_etcd_mirror(run):
    """A node was rolled back, and crashed before it rewrote the level item. The gate's local copy shows neither."""

    async def story(cluster):
        await cluster.start(a=2, b=2)
        control, lagging = cluster.control, [await cluster.control.list(NODES)]
        await record_node(control, "b", lambda record: replace(record, level=1))

        class Mirror:
            get = control.get

            async def list(self, prefix):
                return lagging[0] if lagging else await control.list(prefix)

            async def put(self, *arguments, **named):
                lagging.clear()
                return await control.put(*arguments, **named)

        with pytest.raises(UpgradeIncomplete):
            await FeatureGate(Mirror()).require(SECOND)
        assert (await control.get(LEVEL_KEY)).value == b"1"

    run(story)


@pytest.mark.parametrize(
    ("is_new", "starts", "is_raised"),
    [
        (True, [{"a": 2, "b": 2}], True),
        (False, [{"a": 2, "b": 2}], False),
        (True, [{"a": 2, "b": 1}], False),
        (True, [{"a": 2, "b": 1}, {"b": 2}], False),
        (True, [{"a": 2, "b": 2}, {"b": 1}, {"b": 2}], False),
    ],
)
def test_optional_feature_is_enabled_automatically_only_if_the_cluster_never_ran_an_older_release(
    run, is_new, starts, is_raised
):
    async def story(cluster):
        if is_new:
            await cluster.control.put(NEW_CLUSTER_KEY, b"")
        for levels in starts:
            await cluster.start(**levels)
        assert await cluster.gate.is_available(SECOND) is is_raised
        assert await cluster.gate.level() == 1 + is_raised

    run(story)


def test_cluster_finalize_fails_until_all_nodes_are_upgraded_and_is_then_idempotent(run):
    async def story(cluster):
        await cluster.start(a=SUPPORTED_LEVEL, b=1, c=1)
        with pytest.raises(InvalidArgument, match="older version: b, c;"):
            await cluster.gate.finalize()
        await cluster.start(b=SUPPORTED_LEVEL, c=SUPPORTED_LEVEL)
        assert not await cluster.gate.is_available(SECOND)
        assert await cluster.gate.finalize() == Finalized(SUPPORTED_LEVEL, 1)
        assert await cluster.gate.finalize() == Finalized(SUPPORTED_LEVEL, SUPPORTED_LEVEL)
        assert await cluster.gate.is_available(SECOND)

    run(story)
