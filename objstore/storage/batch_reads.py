"""Reads a batch of shard files in the order of the disk. All calls block.

The files are first opened folder by folder, which reads their inodes in order and tells where their data lies.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from contextlib import suppress

from objstore.model.errors import Corrupt, ShardMissing
from objstore.operating_system import machine
from objstore.storage.direct_reads import DirectReads
from objstore.storage.drive import Depth, Reading, ShardRequest
from objstore.storage.format import PREFIX_BYTES, ShardId, directory_name
from objstore.storage.open_shards import read_prefix

__all__ = ["read_batch"]


def read_batch(
    requests: Sequence[ShardRequest],
    depth: Depth,
    open_shard: Callable[[ShardId], int],
    direct: DirectReads,
) -> list[Reading]:
    """See `Drive.read_batch`. `open_shard` raises `ShardMissing`, or `DriveUnavailable`, which ends the batch."""
    readings, positions = [Reading()] * len(requests), {}
    for number in sorted(range(len(requests)), key=lambda n: directory_name(requests[n].shard_id)):
        try:
            fd = open_shard(requests[number].shard_id)
        except ShardMissing:
            readings[number] = Reading(is_missing=True)
        else:
            positions[number] = machine.disk_position(fd)
            os.close(fd)
    for number in sorted(positions, key=lambda n: (positions[n], n)):
        with suppress(OSError, Corrupt):
            fd = open_shard(requests[number].shard_id)
            try:
                readings[number] = _read(fd, requests[number], depth, direct)
            finally:
                os.close(fd)
    return readings


def _read(fd: int, request: ShardRequest, depth: Depth, direct: DirectReads) -> Reading:
    shard_id = request.shard_id
    if depth is Depth.NAME:
        return Reading(read_prefix(fd, shard_id).header.named(shard_id))
    if depth is Depth.VERIFY:
        return Reading(direct.verify(fd, shard_id))
    header, payload = direct.load(fd, shard_id, PREFIX_BYTES + request.payload_bytes)
    return Reading(header, payload)
