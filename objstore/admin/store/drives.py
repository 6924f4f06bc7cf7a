"""The admin API operation `POST drives/retire`."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress

import msgspec

from objstore.admin.operation import Operation
from objstore.admin.principal import AdminPrincipal
from objstore.cluster.absences import ABSENT_DRIVES
from objstore.cluster.drive_marks import OUT, RETIRED, write_mark
from objstore.cluster.feature_level import FeatureGate
from objstore.cluster.small_catalog import is_small, small_catalog_drives
from objstore.cluster.stored_rings import METADATA_RINGS, PlacementError, newest_ring
from objstore.drive_management.inventory import KnownDrive
from objstore.drive_management.monitoring.mark_out import DriveMarkOutJob
from objstore.model.drive_roles import DATA_ROLE, DriveRole
from objstore.model.errors import InvalidArgument
from objstore.model.features import DRIVE_TOLERANCE
from objstore.placement import Ring
from objstore.replication.scheme import describe_ring, schemes_of

__all__ = ["RetirePlan", "RetireRequest", "retire_operation", "with_catalog_effect"]


class RetireRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A request to move all data off a drive, or to use a retired drive again."""

    drive: str
    """Its ID, its directory, or `NODE:DIRECTORY`."""
    undo: bool = False
    is_dry_run: bool = False


class RetirePlan(msgspec.Struct, frozen=True, kw_only=True):
    """The effect of retiring a drive."""

    drive_id: str
    directory: str
    """In a cluster, it starts with the node's address."""
    scheme: str = ""
    """The scheme of new data afterwards, in words. Empty for `undo`."""
    previous_scheme: str = ""
    rewrites_data: bool = False
    """The scheme changes, so the rebalancer rewrites existing objects."""
    role: DriveRole = DATA_ROLE
    previous_catalog_replicas: int = 0
    """Set only with `sole_catalog_directory`."""
    sole_catalog_directory: str = ""
    """If the catalog falls from several replicas to one, the directory that keeps it."""


def retire_operation(job: DriveMarkOutJob | None, domain: str) -> Operation:
    """`job` is None on a server with fewer than three directories."""

    async def serve(_principal: AdminPrincipal, request: RetireRequest) -> RetirePlan:
        if job is None:
            raise InvalidArgument("A store with one or two directories cannot do without either.")
        await job.inventory.work()
        drive = _named(request.drive, job.inventory.all())
        plan, mark = (
            RetirePlan(drive_id=drive.drive_id, directory=drive.name, role=drive.role),
            RETIRED,
        )
        if not request.undo:
            before, after = await _checked_rings(job, drive)
            plan = msgspec.structs.replace(
                plan,
                scheme=describe_ring(after, domain),
                previous_scheme=describe_ring(before, domain),
                rewrites_data=schemes_of(before).large != schemes_of(after).large,
            )
            catalog = await newest_ring(job.inventory.control, METADATA_RINGS)
            if domain != "nodes" and catalog is not None:
                plan = with_catalog_effect(plan, catalog, job.inventory.all())
        elif drive.mark == RETIRED:
            mark = OUT if drive.cause else ""  # No data moves back to a drive that is offline.
        else:
            raise InvalidArgument(f"{drive.name} is not retired.")
        if not request.is_dry_run:
            if not drive.mark:
                await job.inventory.control.delete(
                    ABSENT_DRIVES + drive.drive_id
                )  # An undo may have left one.
            await write_mark(job.inventory.control, drive.drive_id, mark)
            await asyncio.shield(job.publish())
        return plan

    return Operation(
        method="POST",
        path="drives/retire",
        summary="Move all data off a drive without a replacement, or use a retired drive again.",
        serve=serve,
        action="objstore:ChangeCluster",
    )


def with_catalog_effect(
    plan: RetirePlan, catalog: Ring, drives: Sequence[KnownDrive]
) -> RetirePlan:
    """Add to the plan of a standalone server whether its catalog falls to one replica. Pure."""
    names = {one.drive_id: one.name for one in drives if not one.twin}
    marks = {
        one.drive_id: RETIRED
        for one in drives
        if one.mark == RETIRED or one.drive_id == plan.drive_id
    }
    left = small_catalog_drives(names, marks, {member.drive for member in catalog.members})
    if catalog.width == 1 or len(left) != 1 or not is_small(names, marks):
        return plan
    return msgspec.structs.replace(
        plan, previous_catalog_replicas=catalog.width, sole_catalog_directory=names[left[0]]
    )


async def _checked_rings(job: DriveMarkOutJob, drive: KnownDrive) -> tuple[Ring, Ring]:
    """Return the data rings with and without a drive. Raises `InvalidArgument` if the store cannot do without it."""
    data = [one for one in job.inventory.all() if one.role == DATA_ROLE]
    others = [one for one in data if one.slot != drive.slot and one.mark != RETIRED]
    if not await FeatureGate(job.inventory.control).is_supported(DRIVE_TOLERANCE):
        cause = "a node runs an older version. Finish the upgrade first"
    elif all(one.address != drive.address for one in others):
        cause = "it is its node's last data drive. Use `objstore-node cluster drain`, or `cluster remove` if the node is lost"
    else:
        cause = "the other drives are too few to keep the redundancy. Add a drive first"
        with suppress(PlacementError):
            before, after = await job.preview(drive)
            old, new = schemes_of(before).large, schemes_of(after).large
            if new.m >= min(old.m, 2) and after.tolerance >= before.tolerance:
                if not (cause := await job.lack_of_room(before, after)):
                    return before, after
                cause += ". Delete objects or add a drive first"
    raise InvalidArgument(f"{drive.name} cannot be retired, because {cause}.")


def _named(name: str, drives: Sequence[KnownDrive]) -> KnownDrive:
    def names(one: KnownDrive) -> set[str]:
        nodes = (one.address, one.address.rpartition(":")[0])
        return {one.drive_id, one.slot, one.path, one.name, *(f"{n}:{one.path}" for n in nodes)}

    found = [one for one in drives if name.rstrip("/") in names(one)]
    if len(found) != 1:
        problem = "matches several drives" if found else "is not a drive of this store"
        raise InvalidArgument(f"{name} {problem}. Use an ID from `objstore-node drive list`.")
    return found[0]
