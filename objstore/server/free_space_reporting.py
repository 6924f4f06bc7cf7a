"""Free-space reporting: connects the usage of all drives to the readiness notice and to the catalog's reserve."""

from __future__ import annotations

from collections.abc import Mapping

from objstore.consensus import ReplicaId
from objstore.jobs.monitoring.gauges import DriveGauges
from objstore.model.drive_roles import is_catalog_drive
from objstore.model.names import DriveId
from objstore.model.plural import counted
from objstore.observability.readiness import Readiness
from objstore.replication.data_rings import DataRings
from objstore.replication.failure_domains import count_by_node
from objstore.replication.quorums import is_writable
from objstore.server.backends.interface import Backend
from objstore.storage.drive import DriveUsage

__all__ = ["space_notice", "watch_space"]


def watch_space(backend: Backend, readiness: Readiness) -> DriveGauges:
    """Return the job that polls the drives. A full store stays ready, because it serves reads and deletes."""
    host, inventory = backend.replica_host(), backend.inventory

    def on_remote_low(drives: frozenset[DriveId]) -> None:
        if host is not None:
            host.limit_remote(frozenset(map(ReplicaId, drives)))

    def shown() -> list[DriveId]:
        return [one.slot for one in inventory.counted(is_local=True)]

    job = DriveGauges(
        backend.directories.drives, backend.drives, on_remote_low, shown, inventory.usages
    )

    def usages() -> dict[DriveId, DriveUsage]:
        return {d.slot: job.usages[d.slot] for d in inventory.counted() if d.slot in job.usages}

    readiness.add_notice(
        "space",
        lambda: space_notice(
            usages(),
            backend.rings,
            backend.failure_domain,
            is_catalog_full=inventory.is_catalog_full(),
        ),
        is_remote=lambda: not any(one.is_full for one in inventory.counted(is_local=True)),
    )
    return job


def space_notice(
    usages: Mapping[DriveId, DriveUsage],
    rings: DataRings,
    domain: str,
    *,
    is_catalog_full: bool = False,
) -> str:
    """Describe the full drives and what uploads lack, or return "". The text is public, so it names no drive."""
    data = {slot: usage for slot, usage in usages.items() if not is_catalog_drive(slot)}
    catalog = [bool(usage.shortage) for slot, usage in usages.items() if slot not in data]
    notices = [_data_notice(data, rings, domain)]
    if any(catalog):
        effect = (
            "and uploads of any size fail for keys with most replicas on full drives"
            if is_catalog_full
            else "but the other replicas still take all catalog writes"
        )
        notices.append(
            f"{sum(catalog)} of {counted(len(catalog), 'catalog drive')} out of space or inodes, {effect}: "
            "delete objects, or replace or retire the drive"
        )
    return "; ".join(filter(None, notices))


def _data_notice(usages: Mapping[DriveId, DriveUsage], rings: DataRings, domain: str) -> str:
    shortages = [usage.shortage for usage in usages.values() if usage.shortage]
    if not shortages:
        return ""
    causes = " and ".join(
        f"{shortages.count(lack)} of {len(usages)} drives out of {lack}"
        for lack in ("space", "inodes")
        if lack in shortages
    )
    active = {member.drive for member in rings.current.members if not member.is_draining}
    free = (slot for slot, one in usages.items() if one.total_bytes and not one.shortage)
    have = [*count_by_node(active.intersection(free), rings.nodes).values()]
    missing = 0
    while not is_writable(rings.current, [*have, *[1] * missing]):
        missing += 1
    if not missing:
        full = count_by_node((slot for slot, one in usages.items() if one.shortage), rings.nodes)
        if len(full) > rings.tolerance:
            causes += "; uploads can fail for keys with most catalog replicas on those drives"
        return f"{causes}: delete objects or add {domain}"
    lack = f"need room on {len(have) + missing} {domain} and find it on {len(have)}"
    return (
        f"{causes}; uploads {lack if have else 'fail'}: "
        f"delete objects, or add {domain} and let the rebalance move data to them"
    )
