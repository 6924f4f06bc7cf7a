"""The startup plan: decides how to treat each data directory from what was found in it, before anything is changed.

The store itself records its layout and its drives; the command line only says where to look. Unless all acknowledged data is
present, startup fails with an error that gives the cause and the operator's next step.

    found in the directory                              action
    a drive of the store, at any path                   open it
    empty, at the path of a known drive                 keep it offline: a missing mount is far more likely than a new drive
    empty, and the same directory was wiped in place    format a new drive that replaces the old one; refill it from the others
    empty, and the root of a mounted filesystem         as after a wipe: this is how a dead drive is replaced at its mount point
    empty, at a path that the store does not know       format a new drive; it replaces a missing, unconfigured one, or is added
    a stale copy of a drive, or a replaced drive        check its shards, but never trust its catalog
    another node's or store's disk, or a second copy    keep it offline and untouched; refuse it at a path that is not known

With an unreplicated catalog, startup needs the directory that holds it. With a replicated catalog, it needs a majority of the
drives of every partition, so a store with three directories can start with any two, but not with one.

Data directories are matched only to data drives, and catalog directories only to catalog drives (`catalog_plan`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from enum import Enum
from itertools import combinations
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from objstore.drive_management.startup.catalog_plan import (
    reject_lost_data_drives,
    reject_wrong_roles,
)
from objstore.drive_management.startup.facts import (
    NO_DRIVE,
    NO_NODE,
    DirectoryProbe,
    RecordedLayout,
)
from objstore.model.drive_roles import CATALOG_ROLE, DATA_ROLE, DriveRole, is_catalog_drive, role_of
from objstore.model.names import DriveId, NodeId
from objstore.model.startup import FAILED_DRIVE_STEP, StartupError
from objstore.operating_system.hung_directories import HANGS

__all__ = [
    "OUTDATED",
    "Action",
    "DirectoryPlan",
    "Freshness",
    "StartupPlan",
    "decide",
    "most_common_node",
    "without_layout_changes",
]

REPLICATED_MIN: Final = 3
"""Minimum number of data directories for a replicated catalog, unless there is a catalog directory."""


_REPLACE = " To replace a lost drive, mount an empty filesystem here or list another path"
_MISSING = f"its drive is not there: is it mounted?{_REPLACE}"
OUTDATED: Final = "it is an outdated copy of the drive, and is rebuilt once the other replicas hold all of its catalog"


class Freshness(Enum):
    """Whether a directory holds a drive's current data, an outdated copy of it, or a copy made while the server was running."""

    CURRENT = "up to date"
    LIVE_COPY = "a copy that was made while the server was running"
    STALE = "an outdated copy"


class Action(Enum):
    """What startup does with a directory."""

    OPEN = "open"
    FORMAT = "format"
    REINITIALIZE = "reinitialize"
    """Give the drive a new ID and keep its shards, but quarantine its catalog, which cannot be trusted."""
    OFFLINE = "offline"


class DirectoryPlan(Struct, frozen=True, kw_only=True):
    """The planned action for one directory."""

    path: str
    action: Action
    role: DriveRole = DATA_ROLE
    drive: DriveId = NO_DRIVE
    """ID of the drive that is in the directory or, if the directory is offline, is expected there."""
    replaces: DriveId = NO_DRIVE
    """ID of the drive whose position in the placement ring this directory takes.

    For a drive that the store already knows, this is the drive's own ID. For a replacement, it is the ID of the lost drive. For
    an additional drive, it is empty.
    """
    cause: str = ""


class StartupPlan(Struct, frozen=True, kw_only=True):
    """The plan for opening a store, with an action for each directory."""

    store: str = ""
    """ID of the object store that the directories belong to; empty if they are all blank."""
    node: NodeId = NO_NODE
    """This node's ID; empty if it has none yet."""
    run: int = 1
    """The lowest run number that this server start may use: one more than the highest on any drive or in the control store.

    Run numbers count the server's starts. They are recorded so that a later start can recognize an outdated copy of a drive.
    """
    is_bootstrap: bool = False
    """Whether this is the store's first startup, or resumes an interrupted one. In both cases the store holds no data yet."""
    is_replicated: bool
    places: tuple[DirectoryPlan, ...]
    """The plan for each configured directory. If the catalog is not replicated, the first directory holds it."""
    unlisted: Mapping[DriveId, str] = field(default_factory=dict)
    """The last known path of each drive that belongs to this node but was not found in any configured directory."""
    is_live_copy: bool = False
    """Whether all known drives that were found are copies made while the server was running. Such copies may lack objects."""
    was_interrupted: bool = False
    """Whether a drive has no record of a clean shutdown."""


def decide(
    probes: Sequence[DirectoryProbe], known: RecordedLayout | None, *, wanted: str = ""
) -> StartupPlan:
    """Decide how to open each data directory, or raise `StartupError`.

    `known` is the recorded drive layout, or None if no directory has a control store. `wanted`, if set, is the store ID that the
    directories must have.
    """
    _reject_newer(probes)
    _reject_overlaps(probes)
    store = _one_store(probes, wanted)
    if known is not None and known.cluster:
        raise _cluster_error(probes)
    reject_wrong_roles(probes, known)
    plan = _plan(probes, store, known)
    roles = {s.path: s.role for s in probes}
    return replace(plan, places=tuple(replace(p, role=roles[p.path]) for p in plan.places))


def _plan(
    probes: Sequence[DirectoryProbe], store: str, known: RecordedLayout | None
) -> StartupPlan:
    node = most_common_node(s.node for s in probes) or (NO_NODE if known is None else known.node)
    if known is None or not known.is_complete:
        return replace(_bootstrap(probes, store, known), node=node)
    assigned: dict[str, DirectoryPlan] = {}
    unlisted: dict[DriveId, str] = {}
    for role in (DATA_ROLE, CATALOG_ROLE):
        found, missing = _assign(probes, known, role)
        assigned |= found
        unlisted |= missing
    places = tuple(assigned[s.path] for s in probes)
    plan = StartupPlan(
        store=store,
        node=node,
        run=1 + max(known.run, *(s.run for s in probes)),
        is_replicated=known.is_replicated,
        places=places,
        unlisted=unlisted,
        is_live_copy=all(_is_live_copy(s) for s in probes if s.drive in known.members),
        was_interrupted=not all(s.is_closed for s in probes),
    )
    if known.is_replicated:
        _require_majorities(probes, known, places)
        outdated = [planned.path for planned in places if planned.action is Action.REINITIALIZE]
        reject_lost_data_drives(probes, known, outdated)
        return plan
    return _plan_unreplicated(probes, known, plan)


def without_layout_changes(plan: StartupPlan) -> StartupPlan:
    """Adapt a startup plan for an admin command, which must not add, replace or reinitialize drives.

    Drives that would be replaced or reinitialized stay offline instead. Raises `StartupError` if a drive would be added.
    """
    if new := [
        planned.path for planned in plan.places if plan.is_bootstrap or not planned.replaces
    ]:
        raise StartupError(
            f"{_list(new)}: not part of the store, and only a server adds directories",
            next_step="list only the store's directories, or start the server with all of them first",
        )
    cause = "a new or outdated drive, which the next start of the server rebuilds"
    places = [
        planned
        if planned.action is Action.OFFLINE
        or (planned.action is Action.OPEN and planned.drive == planned.replaces)
        else replace(planned, action=Action.OFFLINE, drive=planned.replaces, cause=cause)
        for planned in plan.places
    ]
    return replace(plan, places=tuple(places))


def most_common_node(nodes: Iterable[NodeId]) -> NodeId:
    """Return the most frequent of the node IDs found on a node's drives, or the first of them in a tie."""
    counts = Counter(node for node in nodes if node)
    return max(counts, key=counts.__getitem__, default=NO_NODE)


# --- store identity


def _reject_newer(probes: Iterable[DirectoryProbe]) -> None:
    for s in probes:
        if s.newer:
            raise StartupError(
                f"{s.path}/{s.newer} was written by a newer version of objstore",
                next_step="start that version again, or restore a backup that this version can read",
            )


def _reject_overlaps(probes: Sequence[DirectoryProbe]) -> None:
    """Raise `StartupError` if a data directory is listed twice, or if one is inside another.

    Nested directories are accepted if both are already formatted as drives.
    """
    for one, other in combinations(probes, 2):
        if one.real == other.real:
            raise StartupError(
                f"{one.path} and {other.path} are the same directory",
                next_step="list each directory once",
            )
        inner, outer = sorted((one, other), key=lambda s: s.real, reverse=True)
        if inner.real.startswith(f"{outer.real.rstrip('/')}/") and not (one.drive and other.drive):
            raise StartupError(
                f"{inner.path} is inside {outer.path}",
                next_step="use directories that are not nested",
            )


def _one_store(probes: Sequence[DirectoryProbe], wanted: str) -> str:
    """Return the store ID that all directories share, or "" if all are blank.

    Raises `StartupError` if their store IDs differ, if `wanted` is set and is not their ID, or if two hold the same drive.
    """
    for drive, count in Counter(s.drive for s in probes if s.drive).items():
        if count > 1:
            raise StartupError(
                f"{_list(s.path for s in probes if s.drive == drive)} contain the same drive: one is a copy of the other",
                next_step="list only the one that was used most recently",
            )
    stores = sorted({s.store for s in probes if s.store})
    if len(stores) > 1:
        parts = (_list(s.path for s in probes if s.store == store) for store in stores)
        raise StartupError(
            f"the directories belong to different stores: {' | '.join(parts)}",
            next_step="list the directories of only one store",
        )
    store = stores[0] if stores else ""
    if wanted and store != wanted:
        found = f"belong to store {store}" if store else "are empty"
        raise StartupError(
            f"store {wanted} is expected, but the directories {found}",
            next_step="mount its drives, or list the directories that contain it",
        )
    return store


def _bootstrap(
    probes: Sequence[DirectoryProbe], store: str, known: RecordedLayout | None
) -> StartupPlan:
    """Plan the first startup of a new object store, or resume a first startup that was interrupted before it stored data."""
    _reject_unusable(probes)
    if known is None:
        _reject_partial_store(probes)
    _reject_unmounted(probes)
    places = [
        DirectoryPlan(path=s.path, action=Action.OPEN if s.drive else Action.FORMAT, drive=s.drive)
        for s in sorted(probes, key=lambda s: not s.has_control)
    ]
    is_replicated = _has_enough_to_replicate(probes) or (known is not None and known.is_replicated)
    return StartupPlan(
        store=store, is_bootstrap=True, is_replicated=is_replicated, places=tuple(places)
    )


def _has_enough_to_replicate(probes: Sequence[DirectoryProbe]) -> bool:
    return len(probes) >= REPLICATED_MIN or any(s.role == CATALOG_ROLE for s in probes)


def _reject_partial_store(probes: Sequence[DirectoryProbe]) -> None:
    """Raise `StartupError` if a directory belongs to an existing object store, so that no new store is created on top of it.

    Startup calls this when it has found no control store and is about to create a new object store.
    """
    lost = [s for s in probes if s.drive and not s.is_bootstrap]
    if not lost:
        return
    if any(s.cluster for s in lost):
        raise _cluster_error(lost)
    siblings = {path for s in lost for path in s.siblings}
    empty = [s.path for s in probes if s.path in siblings and not s.drive]
    others = sorted(siblings - {s.path for s in probes})
    primary = next((s for s in lost if s.has_catalog), None)
    if primary and not (others or empty):
        raise StartupError(
            f"{primary.path}/control.sqlite is missing or damaged, and the store cannot be opened without it",
            next_step="restore the store from a backup",
        )
    step = "list all directories of the store; if the one with the catalog is lost, restore the store from a backup"
    if others:
        step = f"also list {_list(others)}"
    elif empty:
        step = f"mount the drive of {_list(empty)}; if it is lost, restore the store from a backup"
    raise StartupError(
        f"{_list(s.path for s in lost)}: part of a store whose catalog is in another directory",
        *(
            f"{path}: this directory belonged to the store, but is empty: is it mounted?"
            for path in empty
        ),
        next_step=step,
    )


def _cluster_error(probes: Iterable[DirectoryProbe]) -> StartupError:
    """Build the error for a cluster node that was started as a standalone server."""
    return StartupError(
        f"{_list(s.path for s in probes)}: part of a cluster",
        next_step="start this node with --join, like the other nodes. Admin commands need a running node",
    )


def _reject_unusable(probes: Iterable[DirectoryProbe]) -> None:
    for s in probes:
        if s.cause:
            raise StartupError(f"{s.path} cannot be used: {s.cause}", next_step=_remedy(s))


def _remedy(s: DirectoryProbe) -> str:
    if s.cause == HANGS:
        return "check the drive and `dmesg`, and start again when it responds"
    if s.has_failed:
        return FAILED_DRIVE_STEP
    if s.is_of_other_user:
        return f"run objstore as the owner, or give the directory to this user with `chown -R USER {s.path}`"
    if s.drive:
        return "fix this directory: it belongs to an existing store"
    return "use an empty directory, or a data directory that objstore created as this user"


def _reject_unmounted(probes: Iterable[DirectoryProbe]) -> None:
    """Raise `StartupError` if a blank directory looks like an unmounted mount point, because startup must not format it."""
    for s in probes:
        if s.missing_mount_hint and not s.drive:
            raise StartupError(
                f"{s.path} is empty, but {s.missing_mount_hint}",
                next_step="mount its drive, and list all directories of its store; to use this filesystem "
                "anyway, create a new subdirectory and list that instead",
            )


# --- matching directories to drives


def _assign(
    probes: Sequence[DirectoryProbe], known: RecordedLayout, role: DriveRole
) -> tuple[dict[str, DirectoryPlan], dict[DriveId, str]]:
    """Match the directories of one role to its recorded drives. Return the actions by path, and the missing drives."""
    present = {s.drive for s in probes}
    missing = {d: at for d, at in known.members.items() if d not in present and role_of(d) == role}
    places: dict[str, DirectoryPlan] = {}
    newcomers = []
    for s in (s for s in probes if s.role == role):
        was_here = _missing_at(s.path, probes, known, missing)
        if s.drive in known.members:
            places[s.path] = _plan_member(s, probes, known)
        elif was_here is None:
            newcomers.append(s)
        else:
            places[s.path] = _plan_missing(s, was_here)
            del missing[was_here]
    _reject_unusable(newcomers)
    _reject_unmounted(s for s in newcomers if not s.is_prepared)
    for s in newcomers:
        replaced = next(iter(missing), NO_DRIVE)
        missing.pop(replaced, None)
        places[s.path] = _plan_new(s, replaced)
    return places, missing


def _missing_at(
    path: str,
    probes: Sequence[DirectoryProbe],
    known: RecordedLayout,
    missing: Mapping[DriveId, str],
) -> DriveId | None:
    """Return the ID of the missing drive that the control store expects at `path`, or None.

    If the drive that was last seen at `path` is now in another directory, this function assumes that mount points were swapped.
    It then returns a different missing drive, if there is one.
    """
    for drive, was_at in missing.items():
        if was_at == path:
            return drive
    if path not in known.members.values():
        return None
    others = {s.path for s in probes if s.drive not in known.members}
    return next((drive for drive, was_at in missing.items() if was_at not in others), None)


def _plan_member(
    s: DirectoryProbe, probes: Sequence[DirectoryProbe], known: RecordedLayout
) -> DirectoryPlan:
    is_current = _freshness(s, probes, known) is Freshness.CURRENT
    action = Action.OPEN if is_current else Action.REINITIALIZE
    # In a cluster, only the drive monitor can check that an outdated catalog is not the last one.
    cause = s.cause or (OUTDATED if known.is_partial and not is_current else "")
    if cause:
        action = Action.OFFLINE
    return DirectoryPlan(path=s.path, action=action, drive=s.drive, replaces=s.drive, cause=cause)


def _freshness(
    s: DirectoryProbe, probes: Sequence[DirectoryProbe], known: RecordedLayout
) -> Freshness:
    """Classify a data directory as current, as an outdated copy, or as a copy that was made while the server was running.

    A copy of a running server's directory may lack the latest writes. But if all drives are such copies, they count as current,
    and startup proceeds as after a crash.
    """
    if s.run < known.runs.get(s.drive, 0):
        return Freshness.STALE
    others = [other for other in probes if other.drive in known.members and other is not s]
    # The only voter is the first drive to record a clean shutdown.
    is_overtaken = not s.is_closed and any(o.is_closed and o.run == s.run for o in others)
    if is_overtaken and known.control == {s.drive}:
        return Freshness.STALE
    if _is_live_copy(s) and not all(_is_live_copy(other) for other in others):
        return Freshness.LIVE_COPY
    return Freshness.CURRENT


def _is_live_copy(s: DirectoryProbe) -> bool:
    return s.is_copied and not s.is_closed


def _plan_missing(s: DirectoryProbe, was_here: DriveId) -> DirectoryPlan:
    """Decide what startup does with a directory that no longer holds the drive that was recorded at its path.

    `was_here` is the ID of that missing drive. If the directory holds another drive or is safe to format, it replaces the missing
    drive. Otherwise the directory stays offline.
    """
    if s.drive or s.is_prepared:
        return _plan_new(s, was_here)
    cause = s.cause or _MISSING
    return DirectoryPlan(
        path=s.path, action=Action.OFFLINE, drive=was_here, replaces=was_here, cause=cause
    )


def _plan_new(s: DirectoryProbe, replaced: DriveId) -> DirectoryPlan:
    """Plan to use a directory as a new drive, in place of the drive `replaced` if that is set. Existing shards are kept."""
    action = Action.FORMAT
    if s.drive:
        action = Action.REINITIALIZE if s.has_catalog else Action.OPEN
    return DirectoryPlan(path=s.path, action=action, drive=s.drive, replaces=replaced)


# --- completeness checks


def _plan_unreplicated(
    probes: Sequence[DirectoryProbe], known: RecordedLayout, plan: StartupPlan
) -> StartupPlan:
    """Plan the startup of a store with an unreplicated catalog. A third or a catalog directory makes it replicated."""
    primaries = [s for s in probes if s.has_control]
    if len(primaries) > 1:
        raise StartupError(
            f"{_list(s.path for s in primaries)} each contain a catalog",
            next_step="list only the one that was used most recently; to add the other again, first move its files aside",
        )
    primary = primaries[0]
    if primary.cause or not primary.has_catalog:
        raise StartupError(
            f"{primary.path} holds the store's catalog, but cannot be used: "
            f"{primary.cause or 'the catalog file is missing or empty'}",
            next_step=f"make {primary.path} usable again, or restore its catalog from a backup",
        )
    newest = max((s.run, s.is_closed) for s in probes)
    is_older = newest > (max(primary.run, known.run), primary.is_closed)
    # A drive without a run number is trusted.
    if not is_older and 0 < primary.run < known.runs.get(primary.drive, 0):
        raise _mixed_error([primary])
    if is_older:
        raise StartupError(
            f"{primary.path} holds an outdated copy of the catalog",
            next_step="list the directory with the newest catalog; if that is lost, start once with "
            f"{primary.path} alone, which discards all writes since the copy",
        )
    first = DirectoryPlan(
        path=primary.path, action=Action.OPEN, drive=primary.drive, replaces=primary.drive
    )
    places = (first, *(planned for planned in plan.places if planned.path != primary.path))
    offline = [planned for planned in places if planned.action is Action.OFFLINE]
    is_replicated = _has_enough_to_replicate(probes)
    if is_replicated and offline:
        raise StartupError(
            f"{offline[0].path} cannot be used: {offline[0].cause}",
            next_step="to add a directory, first bring the existing directories online, or omit the failed one",
        )
    return replace(plan, is_replicated=is_replicated, places=places)


def _require_majorities(
    probes: Sequence[DirectoryProbe], known: RecordedLayout, places: Sequence[DirectoryPlan]
) -> None:
    """Raise `StartupError` unless a majority of every replica set is present, because a minority may lack acknowledged writes."""
    trusted = {planned.drive for planned in places if planned.action is Action.OPEN}
    controls = {s.drive for s in probes if s.has_control} & trusted
    catalogs = {s.drive for s in probes if s.has_catalog} & trusted
    short = {group for group in known.groups if not _is_majority(catalogs, group)}
    if not _is_majority(controls, known.control):
        short.add(known.control)
    if known.lacks_partitions:
        short.add(frozenset(known.members))
    if not short:
        return
    members = [s for s in probes if s.drive in known.members]
    if len(members) == len(known.members) and all(
        _freshness(s, probes, known) is Freshness.STALE for s in members
    ):
        raise _mixed_error(members)
    needed = frozenset[DriveId]().union(*short) - (controls & catalogs)
    # An old replica set can still name drives that were replaced since.
    needed = needed & known.members.keys() or needed
    causes = sorted(_why_missing(drive, probes, known, places) for drive in needed)
    if known.lacks_partitions or len(known.control) == 1:
        damaged = (s.path for s in members if s.drive in known.control)
        causes = [cause.removesuffix(_REPLACE) for cause in causes]
        raise StartupError(
            "the store's current catalog is not available, and is never replaced with an empty or older one",
            *(causes or (f"{path}: its catalog is damaged or incomplete" for path in damaged)),
            next_step="mount and list the drives with the current catalog; if it is lost, restore the store from a backup",
        )
    raise StartupError(
        "too few of the store's directories are available: the latest writes could be missing",
        *causes,
        next_step="mount and list the missing directories; each catalog partition needs a majority of its replicas. "
        "If their drives are permanently lost, salvage the others with `backup --without-majority`, and restore that backup",
    )


def _mixed_error(probes: Iterable[DirectoryProbe]) -> StartupError:
    """Build the error for directories that mix old and new files, as when a backup was copied over a newer store."""
    return StartupError(
        f"{_list(s.path for s in probes)}: files from different points in time, for "
        "example from a backup that was copied over a store",
        next_step="move the directories aside before you restore the backup, or move aside the "
        "newer files that remain, which end in -wal and -shm",
    )


def _is_majority(present: Iterable[DriveId], group: frozenset[DriveId]) -> bool:
    return not group or 2 * len(group.intersection(present)) > len(group)


def _why_missing(
    drive: DriveId,
    probes: Sequence[DirectoryProbe],
    known: RecordedLayout,
    places: Sequence[DirectoryPlan],
) -> str:
    path = known.members.get(drive, f"drive {drive}")
    if found := next((s for s in probes if s.drive == drive), None):
        freshness = _freshness(found, probes, known)
        lack = found.cause or "part of its catalog is missing"
        return f"{found.path}: {lack if freshness is Freshness.CURRENT else freshness.value}"
    planned = next((p for p in places if p.path == path), None)
    if planned is None and is_catalog_drive(drive):
        return f"{path}: this catalog drive is not listed, or not mounted. A server takes it with `serve --catalog-dir DIR`"
    return f"{path}: {'not listed' if planned is None else planned.cause or 'empty'}"


def _list(paths: Iterable[str]) -> str:
    *first, last = paths
    return f"{', '.join(first)} and {last}" if first else last
