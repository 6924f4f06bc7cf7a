"""Work that goes on for hours and outlives the node that does it: an item `jobs/<id>` for each.

The steward hands a job to a node. That one writes down how far it is, by compare-and-set on the item that it was given: when the
job was handed to somebody else meanwhile, it learns that there, and stops. Pure.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from typing import Final

import msgspec

from objstore.cluster.control.store import Item
from objstore.model.names import NodeId
from objstore.model.versioned import RecordCodec

__all__ = ["JOBS", "JobRecord", "decode_job", "encode_job", "hand_out"]

JOBS: Final = "jobs/"
"""Prefix of the items."""


class JobRecord(msgspec.Struct, frozen=True, array_like=True):
    """What is to be done, who does it, and how far that is."""

    kind: str
    node_id: NodeId = NodeId("")
    """Who does it; empty as long as nobody does."""
    position: bytes = b""
    """From where another node goes on; what it means, the kind says."""
    is_done: bool = False


_CODEC: Final = RecordCodec(JobRecord, version=1)


def decode_job(item: Item) -> JobRecord:
    """Return the job in an item; raise `CorruptRecord` for damage, `UnknownFormat` for a newer version."""
    return _CODEC.decode(item.value)


def encode_job(job: JobRecord) -> bytes:
    """Return the value of a job's item."""
    return _CODEC.encode(job)


def hand_out(jobs: Mapping[str, JobRecord], up: Collection[NodeId]) -> dict[str, JobRecord]:
    """Return the jobs that get another node, as they are then: those of nobody, and of nodes that are not up.

    Whoever has least to do gets the next one.
    """
    load = Counter(dict.fromkeys(up, 0))
    open_jobs = {key: job for key, job in sorted(jobs.items()) if not job.is_done}
    load.update(job.node_id for job in open_jobs.values() if job.node_id in load)
    found = {}
    for key, job in open_jobs.items():
        if job.node_id in load or not load:
            continue
        node = min(load, key=lambda node: (load[node], node))
        load[node] += 1
        found[key] = msgspec.structs.replace(job, node_id=node)
    return found
