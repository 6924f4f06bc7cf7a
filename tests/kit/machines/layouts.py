"""Store layouts for tests that check behavior rather than scale, as overrides for `tests.kit.machines.tuning`.

Creating and scanning empty partitions and folders takes most of a short test. Every process that opens a store needs its layout:
pass a preset as `tuned` to a server, and use the fixture for the test process.

    Preset   Partitions  Folders  Drive checks  Fixture
    SPREAD   32          4        default       small_layout
    TINY     8           4        default       tiny_layout
    SMALL    8           4        frequent      tiny_layout
    QUICK    8           default  frequent      quick_layout
"""

from __future__ import annotations

from typing import Any

from objstore.metadata.partitioning import CLUSTER_SPREAD
from tests.kit.machines.tuning import with_timeouts

__all__ = [
    "FEW_FOLDERS",
    "FOLDERS",
    "PARTITIONS",
    "QUICK",
    "SMALL",
    "SPREAD",
    "TINY",
    "few_partitions",
]


def few_partitions(count: int) -> dict[str, Any]:
    """Return the overrides for a catalog of `count` partitions, and a small data ring."""
    return {
        "objstore.metadata.partitioning.PARTITIONS_COUNT": count,
        "objstore.server.gateway.services.CLUSTER_SPREAD": count,
        "objstore.drive_management.local_catalog.METADATA_PARTITIONS": count,
        "objstore.cluster.ring_builder.METADATA_PARTITIONS": count,
        "objstore.health.voter_survey.METADATA_PARTITIONS": count,
        "objstore.backup.creating.one_copy.ALL_PARTITIONS": [*range(count)],
        "objstore.integrity.scrub.replacement._PARTITIONS": [*range(count)],
        "objstore.replication.data_rings.DATA_PARTITIONS": 64,
        "objstore.replication.erasure_code_choice.DATA_PARTITIONS": 64,
        "objstore.backup.catalog.control_export.DATA_PARTITIONS": 64,
    }


PARTITIONS = 8
FOLDERS = 4
FEW_FOLDERS = {
    "objstore.storage.format.DIRECTORIES_COUNT": FOLDERS,
    "objstore.storage.layout._FAN_OUT": [f"{number:02x}" for number in range(FOLDERS)],
}
_FREQUENT_CHECKS = with_timeouts(drive_poll_s=0.1) | {"objstore.jobs.healing.rebuild._IDLE_S": 0.2}

SPREAD = few_partitions(CLUSTER_SPREAD) | FEW_FOLDERS
TINY = few_partitions(PARTITIONS) | FEW_FOLDERS
SMALL = TINY | _FREQUENT_CHECKS
QUICK = few_partitions(PARTITIONS) | _FREQUENT_CHECKS
