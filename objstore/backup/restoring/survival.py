"""How many drives a restored store can lose, judged by the files that it has."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import NamedTuple

import msgspec

from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.replica import MEMBERS_KEY
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.consensus.quorum import majority_size
from objstore.integrity.store_reader import StoreLayout, read_layout
from objstore.metadata.replicas.inspection.replay import read_positions
from objstore.metadata.replicas.log import LogEnd
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.model.names import DriveId, PartitionId
from objstore.replication.survival import data_survival

__all__ = ["SpareShards", "Survival", "catalog_survival"]


class Survival(NamedTuple):
    """The number of drives that can fail at once, whichever they are."""

    data: int = 0
    """With every readable object keeping enough shards."""
    catalog: int = 0
    """With the catalog and the control store keeping a majority of their replicas."""

    @property
    def drives(self) -> int:
        return min(self.data, self.catalog)


class SpareShards:
    """Collects the least number of spare shards that an extent has."""

    def __init__(self, layout: StoreLayout, absent_count: int = 0) -> None:
        planned = min(one.drives for one in data_survival(layout.data.current))
        self.least = max(0, planned - absent_count)

    def add(self, count: int) -> None:
        self.least = min(self.least, count)


def catalog_survival(drives: Mapping[DriveId, Path]) -> int:
    """Return `Survival.catalog` for the directories of a stopped store. Blocks."""
    layout = read_layout(list(drives.values()))
    if layout is None or layout.metadata is None:
        return 0
    spare = _spare_replicas(layout.metadata.partitions_count, drives)
    return max(0, min(_spare_control_replicas(layout, drives), *spare))


def _spare_control_replicas(layout: StoreLayout, drives: Mapping[DriveId, Path]) -> int:
    with suppress(*READ_ERRORS), closing(ControlReader(layout.control_file)) as reader:
        if (item := reader.get(MEMBERS_KEY)) is not None:
            voters = msgspec.json.decode(item.value, type=set[DriveId])
            present = [
                one for one in voters & drives.keys() if (drives[one] / CONTROL_FILE_NAME).exists()
            ]
            return len(present) - majority_size(len(voters))
    return 0


def _spare_replicas(partitions_count: int, drives: Mapping[DriveId, Path]) -> Iterator[int]:
    """Yield the voters that each partition has beyond a majority."""
    logs: dict[str, Mapping[PartitionId, LogEnd]] = {}
    for drive, directory in drives.items():
        with suppress(*READ_ERRORS):
            logs[drive] = read_positions(directory / CATALOG_FILE_NAME).ends
    for partition in map(PartitionId, range(partitions_count)):
        ends = {drive: own[partition] for drive, own in logs.items() if partition in own}
        newest = max(ends.values(), key=lambda end: (end.epoch, end.entry), default=None)
        voters = set(() if newest is None else newest.membership.voters)
        yield len(voters & ends.keys()) - majority_size(max(1, len(voters)))
