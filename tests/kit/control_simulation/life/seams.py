"""The complete list of what the life simulation replaces in addition to `control_simulation.seams`."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from pathlib import Path
from typing import Final

from objstore.drives.directories import DataDirectory
from objstore.drives.monitor import DriveMonitor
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
            "objstore.membership.health.voter_survey.METADATA_PARTITIONS": _PARTITIONS,
            # The catalog's files and logs
            "objstore.server.backends.single.CatalogStore": _single_catalog,
            "objstore.server.backends.single.SingleCatalog": lambda _store: None,
            "objstore.server.backends.multidrive.NodeReplicas": catalog.StandaloneReplicas,
            "objstore.membership.local.catalog.CatalogNode": catalog.CatalogNodeModel,
            "objstore.membership.local.catalog.LocalReplicas": catalog.LocalReplicasModel,
            # Each drive has a filesystem of its own, whose size the scenario chooses
            "objstore.drives.capacity.read_mounts": dict,
            "objstore.drives.capacity._filesystem": lambda site, _mounts: site.path,
            "objstore.drives.capacity._filesystem_bytes": _filesystem_bytes,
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
