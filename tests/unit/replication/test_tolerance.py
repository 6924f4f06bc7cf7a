"""Tolerance 2: the rings, the schemes and the write quorum that follow from the operator's choice."""

from __future__ import annotations

from itertools import combinations, permutations

import anyio
import pytest

from objstore.cluster.feature_level import FeatureGate
from objstore.cluster.nodes import ABSENT, REMOVED
from objstore.cluster.tolerance import store_tolerance
from objstore.model.errors import DriveUnavailable, QuorumNotReached
from objstore.model.objects import Scheme
from objstore.placement import Ring
from objstore.replication.scheme import scheme_for, scheme_for_nodes, scheme_of_small, write_quorum
from objstore.replication.write_quorum import BlockWrite
from objstore.storage.offline_drive import OfflineDrive
from tests.unit.replication.test_cluster_placement import play

__all__ = ["play"]


@pytest.mark.parametrize("choose", [scheme_for, scheme_for_nodes])
def test_every_scheme_is_written_without_two_domains_and_then_survives_two(choose):
    for count in range(5, 20):
        for scheme in (choose(count, 2), scheme_of_small(choose(count, 2))):
            assert scheme.k + 2 <= write_quorum(scheme, 2) <= min(scheme.width, count - 2)


@pytest.mark.parametrize("drives_count", [1, 2])
def test_a_block_reaches_the_three_nodes_that_are_left(drives_count):
    nodes = {f"{node}{n}": node for node in "abcde" for n in range(drives_count)}
    homes = ["a0", "b0", "c0"]
    others = [drive for drive in nodes if drive not in homes]
    for dead in combinations("abcde", 2):
        for first in permutations(others, 2):
            spares = list(dict.fromkeys((*first, *others)))
            write = BlockWrite(Scheme(1, 2), homes, spares, nodes, tolerance=2)
            sends = list(write.start())
            for send in sends:
                assert not write.is_durable
                assert not write.is_lost
                if nodes[send.drive] in dead:
                    sends += write.on_failed(send, DriveUnavailable("dead"))
                else:
                    write.on_stored(send)
            assert write.is_durable
            assert {nodes[send.drive] for send in write.stored()} == set("abcde") - set(dead)


def test_a_slow_shard_gets_past_a_second_silent_node():
    write = BlockWrite(Scheme(1, 2), ["a", "b", "c"], ["d", "e"], tolerance=2)
    for send in write.start()[1:]:
        write.on_stored(send)
    assert not write.is_durable
    _, second = write.on_slow()
    write.on_stored(second)
    assert write.is_durable


def take_offline(world, *names):
    world.drives.update({name: OfflineDrive(name, "dead") for name in names})


def test_two_copies_are_not_enough_and_older_data_is_completed(world, body, data_id, payload):
    world = world(Scheme(1, 2), 5)
    take_offline(world, "d0", "d1", "d2")

    async def story():
        async with world.store() as store:
            old = await store.write(data_id, 0, body(payload))
            world.ring.publish(world.drives)
            world.ring.tolerance = 2
            with pytest.raises(QuorumNotReached):
                await store.write(data_id, 1, body(payload))
            assert not (await store.standing(old)).is_at_home
            world.drives.update(world.inner)
            assert (await store.rehome(old)).misplaced == ()

    anyio.run(story)


def test_an_upload_that_outlasts_the_change_needs_the_new_quorum(world, body, data_id, payload):
    """The rebalancer may have finished before the upload is committed."""
    world, source = world(Scheme(1, 2), 5), body(payload)
    take_offline(world, "d0", "d1", "d2")
    read_into = source.read_into

    async def change_meanwhile(buffer):
        await anyio.wait_all_tasks_blocked()
        if world.files_count() and world.ring.tolerance == 1:
            world.drives.update(world.inner)
            world.ring.publish(world.drives)
            world.ring.tolerance = 2
        return await read_into(buffer)

    source.read_into = change_meanwhile

    async def story():
        async with world.store() as store:
            with pytest.raises(DriveUnavailable, match="write quorum changed"):
                await store.write(data_id, 0, source)

    anyio.run(story)


def test_the_rings_follow_the_choice_and_back(play):
    async def story(cluster):
        await FeatureGate(cluster.control).finalize()
        before, _ = await cluster.rings()
        await store_tolerance(cluster.control, 2)
        data, metadata = await cluster.rings()
        assert (data.tolerance, data.table, metadata.width) == (2, before.table, 5)
        assert Ring.decode(data.encode()) == data
        assert (before.encode()[0], data.encode()[0]) == (1, 3)
        assert await cluster.rings() == [data, metadata]

        # The data of a node that is marked out is rebuilt. Its catalog replicas have nowhere to go.
        await cluster.change(4, out=ABSENT)
        data, kept = await cluster.rings()
        assert (data.tolerance, data.loads()[4], kept) == (2, 0, metadata)

        await cluster.change(4, out="")
        await store_tolerance(cluster.control, 1)
        data, metadata = await cluster.rings()
        assert (data.tolerance, metadata.width) == (1, 3)

    play(story, "aabbc")


def test_too_few_nodes_work_with_tolerance_1_until_there_are_enough(play):
    """After a disaster recovery, three nodes that needed three copies would stop at the next failure."""

    async def story(cluster):
        await store_tolerance(cluster.control, 2)
        assert [ring.width for ring in await cluster.rings()] == [3, 5]
        for node in (3, 4):
            await cluster.change(node, out=REMOVED)
        data, metadata = await cluster.rings()
        assert (data.tolerance, metadata.width, len(metadata.members)) == (1, 3, 3)
        for _ in range(5):
            await cluster.add()
        data, metadata = await cluster.rings()
        assert (data.tolerance, data.width, metadata.width) == (2, 6, 5)

    play(story, "-----")
