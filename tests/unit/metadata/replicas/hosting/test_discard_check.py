"""The check before a store is discarded: the other stores must hold everything committed."""

from __future__ import annotations

import asyncio

import pytest

from objstore.metadata.replicas import local_coordinator
from objstore.metadata.replicas.hosting.discard_check import (
    ReplicaProgress,
    can_do_without,
    holds_everything,
)
from objstore.metadata.state_machine.commands import OpenShard
from tests.kit.catalogues.commands import CommandKit, bucket_record
from tests.kit.catalogues.replica_group import open_group

pytestmark = pytest.mark.usefixtures("tiny_layout")

BUCKET = bucket_record()
RETRY_TIMEOUT_S = 600.0
"""For a busy machine: an answer that is right ends the wait."""


@pytest.mark.parametrize(
    ("durable", "without", "is_enough"),
    [
        ({"a": 9, "b": 9, "c": 9}, "b", True),
        ({"a": 9, "b": 9, "c": 6}, "b", False),
        ({"a": 9, "b": 9, "c": 6}, "c", True),
        ({"a": 9, "b": 9, "c": 7}, "b", True),
        ({"a": 9, "b": 9, "c": 9, "d": 0, "e": 0}, "b", False),
    ],
    ids=["all", "one is behind", "the one behind", "on the way", "two of five"],
)
def test_replica_may_be_discarded_only_if_a_majority_without_it_holds_all_committed_entries(
    durable, without, is_enough
) -> None:
    """They must form a majority of all voters. Index 7 was committed at the first sample."""
    before, now = ReplicaProgress(7, {}), ReplicaProgress(9, durable)
    assert holds_everything(before, now, without=without) is is_enough


async def write(group, kit, count):
    for number in range(count):
        await group.catalog.submit(BUCKET, b"k", kit.put(b"k", b"%d" % number))


def test_replica_may_not_be_discarded_until_another_replica_that_was_cut_off_has_caught_up(
    tmp_path, set_timeouts
) -> None:
    # The store that is cut off must not lead the bucket, so a slow start must not reassign the leaders.
    set_timeouts(takeover_s=local_coordinator.TAKEOVER_S_MAX)

    async def scenario():
        async with open_group(tmp_path) as group:
            kit, (_, b, c) = CommandKit(BUCKET.bucket_id), group.names
            await group.catalog.submit_all(BUCKET, OpenShard, op_id=kit.next_id(), at=kit.at)
            assert await can_do_without(group.keeper, b, retry_timeout_s=RETRY_TIMEOUT_S)
            store = next(store for store in group.keeper.stores if store.replica == c)
            group.transport.leave(c)  # it works, and hears nothing
            await write(group, kit, 20)
            assert group.keeper.can_spare(b)
            assert not await can_do_without(group.keeper, b)
            assert await can_do_without(group.keeper, c)
            group.transport.join(c, store)
            assert await can_do_without(group.keeper, b, retry_timeout_s=RETRY_TIMEOUT_S)
            group.keeper.remove(c)
            assert not await can_do_without(group.keeper, b, retry_timeout_s=RETRY_TIMEOUT_S)
            await store.close()

    asyncio.run(scenario())


def test_replica_may_not_be_discarded_while_another_replicas_drive_is_or_recently_was_stalled(
    tmp_path, set_timeouts
) -> None:
    """No store is discarded while another one is still suspect."""
    set_timeouts(suspect_s=1.0)

    async def scenario():
        async with open_group(tmp_path) as group:
            _, b, c = group.names
            assert await can_do_without(group.keeper, b, retry_timeout_s=RETRY_TIMEOUT_S)
            store = next(store for store in group.keeper.stores if store.replica == c)
            group.keeper.hangs(store)
            assert not await can_do_without(
                group.keeper, b, retry_timeout_s=RETRY_TIMEOUT_S
            )  # at once
            group.keeper.goes_on(store)
            assert not await can_do_without(group.keeper, b)
            assert await can_do_without(group.keeper, b, retry_timeout_s=RETRY_TIMEOUT_S)

    asyncio.run(scenario())


def test_replica_may_be_discarded_while_writes_are_in_flight(tmp_path) -> None:

    async def scenario():
        async with open_group(tmp_path) as group:
            kit = CommandKit(BUCKET.bucket_id)
            await group.catalog.submit_all(BUCKET, OpenShard, op_id=kit.next_id(), at=kit.at)
            writing = asyncio.create_task(write(group, kit, 400))  # noqa: TID251 - awaited below
            for replica in group.names:
                assert await can_do_without(group.keeper, replica, retry_timeout_s=RETRY_TIMEOUT_S)
            await writing

    asyncio.run(scenario())
