"""The startup plan: decides from probe results how to treat each data directory, before anything is changed.

The store itself records its layout and its drives; the command line only says where to look. Either all acknowledged data is
present, or startup fails with the cause and the next step.

    a drive of the store, at any path                  opened
    empty, where a drive of the store was              offline: a missing mount is far more likely than a new drive
    empty, but the same directory that was served      wiped: a new drive replaces the old one and is filled from the others
    empty, on a filesystem created for it              the same: this is how a dead drive is replaced at its mount point
    empty, at a path that the store does not know      a new drive: replaces a missing drive that is not listed, else is added
    a stale copy of a drive, or a replaced drive       its shards are checked, its catalog is never trusted

An unreplicated catalog needs its directory. A replicated catalog needs a majority of every group of drives that share a
partition, so any two of three directories can start, but one cannot.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from enum import Enum
from itertools import combinations
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from objstore.model.names import DriveId, NodeId
from objstore.model.startup import StartupError

__all__ = [
    "Action",
    "Age",
    "DirectoryProbe",
    "Known",
    "Place",
    "StartupPlan",
    "decide",
    "most_named",
    "without_layout_changes",
]

NO_DRIVE: Final = DriveId("")
NO_NODE: Final = NodeId("")
REPLICATED_MIN: Final = 3
"""Minimum number of directories for a replicated catalog."""


_MISSING = "its drive is missing: is it mounted? To replace a lost drive, mount an empty filesystem here or list another path"


class Age(Enum):
    """Whether a drive is up to date, according to its run number, the other drives and the control store."""

    CURRENT = "up to date"
    UNCLEAR = "a copy that was made while the server was running"
    OLDER = "an outdated copy"


class DirectoryProbe(Struct, frozen=True, kw_only=True):
    """The result of probing one configured directory."""

    path: str
    real: str
    """The path with symbolic links resolved."""
    cause: str = ""
    """Why the directory is unusable; empty if it is usable."""
    newer: str = ""
    """Name of a file that a newer release wrote; empty if there is none."""
    store: str = ""
    """ID of the store that the directory belongs to; empty for a blank directory."""
    drive: DriveId = NO_DRIVE
    node: NodeId = NO_NODE
    """The node that last served the drive."""
    run: int = 0
    """The run number of the drive's last startup; 0 if it has none."""
    is_closed: bool = True
    """The drive recorded a clean shutdown of that run."""
    is_copied: bool = False
    """The directory is a copy: its files have different inodes than when they were served."""
    has_control: bool = False
    """The directory holds a readable copy of the control store."""
    has_catalogue: bool = False
    is_founding: bool = False
    """The drive was formatted by a bootstrap that did not finish."""
    is_of_other_user: bool = False
    """The directory is unusable because it or its identity file belongs to another user."""
    is_prepared: bool = False
    """The directory is blank, but not because of a missing mount: it has the old drive's inode, or is a filesystem's root."""
    doubt: str = ""
    """Evidence that a blank directory should hold a drive; empty if there is none."""
    company: tuple[str, ...] = ()
    """Paths of the store's other directories, according to this drive and its sibling directories."""
    cluster: str = ""
    """The cluster ID in the directory's control store mirror; empty if there is none."""


class Known(Struct, frozen=True, kw_only=True):
    """The store's layout as recorded in the newest copy of the control store."""

    node: NodeId = NO_NODE
    """The node that the directories belong to."""
    is_replicated: bool
    members: Mapping[DriveId, str]
    """The last known path of each drive of this node."""
    control: frozenset[DriveId] = frozenset()
    """Drives whose control store copies count toward a majority."""
    groups: frozenset[frozenset[DriveId]] = frozenset()
    """The replica sets of the catalog partitions."""
    is_complete: bool = True
    """Bootstrap has finished, so a catalog exists."""
    run: int = 0
    """The highest recorded run number."""
    runs: Mapping[DriveId, int] = field(default_factory=dict)
    """The run number of each drive's last startup."""
    cluster: str = ""
    """ID of the cluster that the store has joined; empty for a standalone store."""


class Action(Enum):
    """What startup does with a directory."""

    OPEN = "open"
    FORMAT = "format"
    RENEW = "renew"
    """Start a new drive incarnation: keep the shards, but discard the untrusted catalog."""
    AWAY = "away"


class Place(Struct, frozen=True, kw_only=True):
    """The planned action for one directory."""

    path: str
    action: Action
    drive: DriveId = NO_DRIVE
    """The drive that is in the directory, or is expected there."""
    replaces: DriveId = NO_DRIVE
    """The drive whose ring slot and shards this one takes over."""
    cause: str = ""
    """Why the directory is offline."""


class StartupPlan(Struct, frozen=True, kw_only=True):
    """The plan for opening a store, with an action for each directory."""

    store: str = ""
    """The store ID; empty for a new store."""
    node: NodeId = NO_NODE
    """This node's ID; empty if it has none yet."""
    run: int = 1
    """Lower bound for the run number of this startup."""
    is_founding: bool = False
    """The store is being bootstrapped and has never held data."""
    is_replicated: bool
    places: tuple[Place, ...]
    """One entry for each configured directory. An unreplicated catalog is in the first."""
    unnamed: Mapping[DriveId, str] = field(default_factory=dict)
    """Last known paths of the store's drives that are in none of the configured directories."""
    is_live_copy: bool = False
    """All drives are copies that were made while the store was running, so objects may be missing."""


def decide(seen: Sequence[DirectoryProbe], known: Known | None, *, wanted: str = "") -> StartupPlan:
    """Compute the startup plan, or raise `StartupError`.

    `known` is None if no directory has a control store. If `wanted` is set, only the store with that ID is accepted.
    """
    _refuse_newer(seen)
    _refuse_overlaps(seen)
    store = _one_store(seen, wanted)
    if known is not None and known.cluster:
        raise _shared(seen)
    node = most_named(s.node for s in seen) or (NO_NODE if known is None else known.node)
    if known is None or not known.is_complete:
        return replace(_found(seen, store, known), node=node)
    places, unnamed = _assign(seen, known)
    opening = StartupPlan(
        store=store,
        node=node,
        run=1 + max(known.run, *(s.run for s in seen)),
        is_replicated=known.is_replicated,
        places=places,
        unnamed=unnamed,
        is_live_copy=all(_is_unclear(s) for s in seen if s.drive in known.members),
    )
    if known.is_replicated:
        _require_majorities(seen, known, places)
        return opening
    return _with_home(seen, known, opening)


def without_layout_changes(plan: StartupPlan) -> StartupPlan:
    """Restrict a plan for an admin command, which never adds, formats or reinitializes a drive. Raises `StartupError`."""
    if new := [place.path for place in plan.places if plan.is_founding or not place.replaces]:
        raise StartupError(
            f"{_list(new)}: not part of the store, and only a server adds directories",
            next_step="list only the store's directories, or start the server with all of them first",
        )
    cause = "a new or outdated drive, which the next start of the server rebuilds"
    places = [
        place
        if place.action is Action.AWAY
        or (place.action is Action.OPEN and place.drive == place.replaces)
        else replace(place, action=Action.AWAY, drive=place.replaces, cause=cause)
        for place in plan.places
    ]
    return replace(plan, places=tuple(places))


def most_named(nodes: Iterable[NodeId]) -> NodeId:
    """Return the most frequent node ID, or the first in a tie. A drive moved from another node thus joins this one."""
    counts = Counter(node for node in nodes if node)
    return max(counts, key=counts.__getitem__, default=NO_NODE)


# --- store identity


def _refuse_newer(seen: Iterable[DirectoryProbe]) -> None:
    """Reject directories that contain files in a newer format."""
    for s in seen:
        if s.newer:
            raise StartupError(
                f"{s.path}/{s.newer} was written by a newer version of objstore",
                next_step="start that version again, or restore a backup that this version can read",
            )


def _refuse_overlaps(seen: Sequence[DirectoryProbe]) -> None:
    """Reject duplicate directories, and nested ones unless both are already drives."""
    for one, other in combinations(seen, 2):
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


def _one_store(seen: Sequence[DirectoryProbe], wanted: str) -> str:
    """Return the ID of the one store that the directories belong to, or "" if all are blank."""
    for drive, count in Counter(s.drive for s in seen if s.drive).items():
        if count > 1:
            raise StartupError(
                f"{_list(s.path for s in seen if s.drive == drive)} contain the same drive: one is a copy of the other",
                next_step="list only the one that was used most recently",
            )
    stores = sorted({s.store for s in seen if s.store})
    if len(stores) > 1:
        parts = (_list(s.path for s in seen if s.store == store) for store in stores)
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


def _found(seen: Sequence[DirectoryProbe], store: str, known: Known | None) -> StartupPlan:
    """Plan the bootstrap of a new store, or resume one that was interrupted before any data was stored."""
    _refuse_unusable(seen)
    if known is None:
        _refuse_remains(seen)
    _refuse_doubtful(seen)
    places = [
        Place(path=s.path, action=Action.OPEN if s.drive else Action.FORMAT, drive=s.drive)
        for s in sorted(seen, key=lambda s: not s.has_control)
    ]
    is_replicated = len(seen) >= REPLICATED_MIN or (known is not None and known.is_replicated)
    return StartupPlan(
        store=store, is_founding=True, is_replicated=is_replicated, places=tuple(places)
    )


def _refuse_remains(seen: Sequence[DirectoryProbe]) -> None:
    """Reject drives of an existing store whose control store is in none of the directories."""
    lost = [s for s in seen if s.drive and not s.is_founding]
    if not lost:
        return
    if any(s.cluster for s in lost):
        raise _shared(lost)
    company = {path for s in lost for path in s.company}
    empty = [s.path for s in seen if s.path in company and not s.drive]
    others = sorted(company - {s.path for s in seen})
    home = next((s for s in lost if s.has_catalogue), None)
    if home and not (others or empty):
        raise StartupError(
            f"{home.path}/control.sqlite is missing or damaged, and the store cannot be opened without it",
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


def _shared(seen: Iterable[DirectoryProbe]) -> StartupError:
    """Build the error for a cluster node that was started as a standalone server."""
    return StartupError(
        f"{_list(s.path for s in seen)}: part of a cluster",
        next_step="start this node with --join, like the other nodes",
    )


def _refuse_unusable(seen: Iterable[DirectoryProbe]) -> None:
    for s in seen:
        if s.cause:
            raise StartupError(f"{s.path} cannot be used: {s.cause}", next_step=_remedy(s))


def _remedy(s: DirectoryProbe) -> str:
    if s.is_of_other_user:
        return f"run objstore as the owner, or give the directory to this user with `chown -R USER {s.path}`"
    if s.drive:
        return "fix this directory: it belongs to an existing store"
    return "use an empty directory, or a data directory that objstore created as this user"


def _refuse_doubtful(seen: Iterable[DirectoryProbe]) -> None:
    """Reject blank directories that probably have a missing mount, instead of formatting them."""
    for s in seen:
        if s.doubt and not s.drive:
            raise StartupError(
                f"{s.path} is empty, but {s.doubt}",
                next_step="mount its drive, and list all directories of its store; to use this filesystem "
                "anyway, create a new subdirectory and list that instead",
            )


# --- matching directories to drives


def _assign(
    seen: Sequence[DirectoryProbe], known: Known
) -> tuple[tuple[Place, ...], dict[DriveId, str]]:
    """Return the action for each directory, and the recorded drives that match no directory."""
    present = {s.drive for s in seen}
    missing = {drive: path for drive, path in known.members.items() if drive not in present}
    places: dict[str, Place] = {}
    newcomers = []
    for s in seen:
        was_here = _missing_at(s.path, seen, known, missing)
        if s.drive in known.members:
            places[s.path] = _of_member(s, seen, known)
        elif was_here is None:
            newcomers.append(s)
        else:
            places[s.path] = _in_its_place(s, was_here)
            del missing[was_here]
    _refuse_unusable(newcomers)
    _refuse_doubtful(s for s in newcomers if not s.is_prepared)
    for s in newcomers:
        heir_of = next(iter(missing), NO_DRIVE)
        missing.pop(heir_of, None)
        places[s.path] = _taken_in(s, heir_of)
    return tuple(places[s.path] for s in seen), missing


def _missing_at(
    path: str, seen: Sequence[DirectoryProbe], known: Known, missing: Mapping[DriveId, str]
) -> DriveId | None:
    """Return the missing drive that is expected at a path. If the path's own drive has moved, any missing drive may be meant."""
    for drive, was_at in missing.items():
        if was_at == path:
            return drive
    if path not in known.members.values():
        return None
    others = {s.path for s in seen if s.drive not in known.members}
    return next((drive for drive, was_at in missing.items() if was_at not in others), None)


def _of_member(s: DirectoryProbe, seen: Sequence[DirectoryProbe], known: Known) -> Place:
    action = Action.OPEN if _age(s, seen, known) is Age.CURRENT else Action.RENEW
    if s.cause:
        action = Action.AWAY
    return Place(path=s.path, action=action, drive=s.drive, replaces=s.drive, cause=s.cause)


def _age(s: DirectoryProbe, seen: Sequence[DirectoryProbe], known: Known) -> Age:
    """Determine whether a drive has all writes that it acknowledged.

    A copy of a running drive may lack the last writes of that run. If all drives are such copies, they are accepted, and the
    store is treated as if it had crashed.
    """
    if s.run < known.runs.get(s.drive, 0):
        return Age.OLDER
    others = (other for other in seen if other.drive in known.members and other is not s)
    if _is_unclear(s) and not all(_is_unclear(other) for other in others):
        return Age.UNCLEAR
    return Age.CURRENT


def _is_unclear(s: DirectoryProbe) -> bool:
    return s.is_copied and not s.is_closed


def _in_its_place(s: DirectoryProbe, was_here: DriveId) -> Place:
    """Plan a directory whose recorded drive is missing: either a replacement, or offline."""
    if s.drive or s.is_prepared:
        return _taken_in(s, was_here)
    cause = s.cause or _MISSING
    return Place(path=s.path, action=Action.AWAY, drive=was_here, replaces=was_here, cause=cause)


def _taken_in(s: DirectoryProbe, heir_of: DriveId) -> Place:
    """Plan a new drive. A directory with a formerly replaced or partly added drive keeps its shards."""
    action = Action.FORMAT
    if s.drive:
        action = Action.RENEW if s.has_catalogue else Action.OPEN
    return Place(path=s.path, action=action, drive=s.drive, replaces=heir_of)


# --- completeness checks


def _with_home(seen: Sequence[DirectoryProbe], known: Known, opening: StartupPlan) -> StartupPlan:
    """Plan a store with an unreplicated catalog. With three or more directories, the catalog becomes replicated."""
    homes = [s for s in seen if s.has_control]
    if len(homes) > 1:
        raise StartupError(
            f"{_list(s.path for s in homes)} each contain a catalog",
            next_step="list only the one that was used most recently; you can empty the other and add it again",
        )
    home = homes[0]
    if home.cause or not home.has_catalogue:
        raise StartupError(
            f"{home.path} holds the store's catalog, but cannot be used: "
            f"{home.cause or 'the catalog file is missing or empty'}",
            next_step=f"make {home.path} usable again, or restore its catalog from a backup",
        )
    newest = max((s.run, s.is_closed) for s in seen)
    is_older = newest > (max(home.run, known.run), home.is_closed)
    if not is_older and 0 < home.run < known.runs.get(
        home.drive, 0
    ):  # a drive without a run number is trusted
        raise _mixed([home])
    if is_older:
        raise StartupError(
            f"{home.path} holds an outdated copy of the catalog",
            next_step="list the directory with the newest catalog; if that is lost, start once with "
            f"{home.path} alone, which discards all writes since the copy",
        )
    first = Place(path=home.path, action=Action.OPEN, drive=home.drive, replaces=home.drive)
    places = (first, *(place for place in opening.places if place.path != home.path))
    away = [place for place in places if place.action is Action.AWAY]
    is_replicated = len(places) >= REPLICATED_MIN
    if is_replicated and away:
        raise StartupError(
            f"{away[0].path} cannot be used: {away[0].cause}",
            next_step="to add a third directory, first bring the existing directories online, or omit the failed one",
        )
    return replace(opening, is_replicated=is_replicated, places=places)


def _require_majorities(
    seen: Sequence[DirectoryProbe], known: Known, places: Sequence[Place]
) -> None:
    """Raise `StartupError` if acknowledged writes might exist only on missing drives."""
    believed = {place.drive for place in places if place.action is Action.OPEN}
    controls = {s.drive for s in seen if s.has_control} & believed
    catalogues = {s.drive for s in seen if s.has_catalogue} & believed
    short = {group for group in known.groups if not _is_majority(catalogues, group)}
    if not _is_majority(controls, known.control):
        short.add(known.control)
    if not short:
        return
    members = [s for s in seen if s.drive in known.members]
    if len(members) == len(known.members) and all(
        _age(s, seen, known) is Age.OLDER for s in members
    ):
        raise _mixed(members)
    needed = frozenset[DriveId]().union(*short) - (controls & catalogues)
    causes = sorted(_why_missing(drive, seen, known, places) for drive in needed)
    raise StartupError(
        "too few of the store's directories are available: the latest writes could be missing",
        *causes,
        next_step="mount and list the missing directories; each catalog partition needs two of its three replicas",
    )


def _mixed(seen: Iterable[DirectoryProbe]) -> StartupError:
    """Build the error for files from different points in time, as when a backup is copied over a newer store."""
    return StartupError(
        f"{_list(s.path for s in seen)}: files from different points in time, for "
        "example from a backup that was copied over a store",
        next_step="empty the directories before you restore the backup, or move away the "
        "newer files that remain, which end in -wal and -shm",
    )


def _is_majority(there: Iterable[DriveId], group: frozenset[DriveId]) -> bool:
    return not group or 2 * len(group.intersection(there)) > len(group)


def _why_missing(
    drive: DriveId, seen: Sequence[DirectoryProbe], known: Known, places: Sequence[Place]
) -> str:
    path = known.members.get(drive, f"drive {drive}")
    if found := next((s for s in seen if s.drive == drive), None):
        age = _age(found, seen, known)
        lack = found.cause or "part of its catalog is missing"
        return f"{found.path}: {lack if age is Age.CURRENT else age.value}"
    place = next((p for p in places if p.path == path), None)
    return f"{path}: {'not listed' if place is None else place.cause or 'empty'}"


def _list(paths: Iterable[str]) -> str:
    *first, last = paths
    return f"{', '.join(first)} and {last}" if first else last
