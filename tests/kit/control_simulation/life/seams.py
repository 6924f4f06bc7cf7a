"""The complete list of what the life simulation replaces in addition to `control_simulation.seams`."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from pathlib import Path
from typing import Final

from objstore.drive_management.directories import DataDirectory
from objstore.drive_management.monitoring.failure_monitor import DriveMonitor
from tests.kit.control_simulation.life import catalog
from tests.kit.control_simulation.life.contents import MACHINE
from tests.kit.machines.tuning import tune

__all__ = ["install_models"]

_PARTITIONS: Final = 8


def install_models() -> None:
    """Call it once, before `Seams` is created."""
    tune(
        {
            "objstore.cluster.ring_builder.METADATA_PARTITIONS": _PARTITIONS,
            "objstore.health.voter_survey.METADATA_PARTITIONS": _PARTITIONS,
            # The catalog's files and logs
            "objstore.server.backends.single.CatalogStore": _single_catalog,
            "objstore.server.backends.single.SingleCatalog": lambda _store: None,
            "objstore.server.backends.multidrive.NodeReplicas": catalog.StandaloneReplicas,
            "objstore.node_management.local.catalog.CatalogNode": catalog.CatalogNodeModel,
            "objstore.node_management.local.catalog.LocalReplicas": catalog.LocalReplicasModel,
            # Each drive has a filesystem of its own, whose size the scenario chooses
            "objstore.drive_management.capacity.read_mounts": dict,
            "objstore.drive_management.capacity._filesystem": lambda site, _mounts: site.path,
            "objstore.drive_management.capacity._filesystem_bytes": _filesystem_bytes,
        }
    )
    DriveMonitor.run = _idle  # type: ignore[method-assign,assignment]  # no drive fails


def _single_catalog(path: Path, **_options: object) -> nullcontext[None]:
    catalog.create_file(path.parent)
    return nullcontext()


async def _filesystem_bytes(_site: DataDirectory) -> int:
    return MACHINE.get().drive_bytes


async def _idle(_monitor: DriveMonitor) -> None:
    await asyncio.Event().wait()
