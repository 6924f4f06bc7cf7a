"""Collects the input for `plan` by inspecting the data directories, their siblings and their mounts. Changes nothing."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

import apsw
import msgspec
from msgspec.structs import replace

from objstore.cluster.control.keys import DRIVE_MARKS, FOUNDED, MEMBERS_KEY, TERM_KEY
from objstore.cluster.control.reader import CACHE_KIB, ControlReader
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.control.store import CLUSTER_KEY, ControlStore
from objstore.cluster.drive_marks import marks_in
from objstore.cluster.drive_records import (
    DRIVES,
    RUNS,
    DriveRecord,
    Runs,
    records_in,
    same_directory,
)
from objstore.cluster.nodes import list_nodes
from objstore.cluster.stored_rings import DATA_RINGS, METADATA_RINGS
from objstore.config.volumes import SET_ASIDE_NAME, volume_of
from objstore.drive_management.startup.control_mirror import cluster_known_in
from objstore.drive_management.startup.facts import NO_NODE, DirectoryProbe, RecordedLayout
from objstore.drive_management.startup.labels import (
    copies_among,
    main_store,
    misplacement,
    read_labels,
)
from objstore.drive_management.startup.newer_files import newer_file
from objstore.drive_management.startup.plan import most_common_node
from objstore.metadata.replicas.hosting.partition_members import PartitionMembers
from objstore.metadata.replicas.log import log_ends
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.model.drive_roles import CATALOG_ROLE, is_catalog_drive
from objstore.model.errors import DriveUnavailable, ObjstoreError
from objstore.model.names import DriveId, NodeId
from objstore.model.system_entries import is_system_entry
from objstore.operating_system import machine
from objstore.operating_system.free_space import space_of
from objstore.operating_system.hung_directories import HANGS, attempt, reachable, responding
from objstore.operating_system.machine import user_name
from objstore.operating_system.machine.mounts import read_mounts
from objstore.placement import Ring
from objstore.sqlite.opening import OBSTACLES, forget_cached, open_reader
from objstore.sqlite.overlay import is_overlaid
from objstore.storage.drive import DriveIdentity
from objstore.storage.layout import BOOTSTRAP_NAME, IDENTITY_NAME, filesystem_failure, read_identity
from objstore.storage.node_mark import read_node
from objstore.storage.store_mark import read_mark

__all__ = [
    "ControlCopy",
    "discover_directories",
    "is_filesystem",
    "missing_mount",
    "read_remote_control",
]

NEIGHBOURS_MAX: Final = 1_000
_MOUNTS: Final = Path("/proc/self/mountinfo")
_FSTAB: Final = Path("/etc/fstab")


class ControlCopy(NamedTuple):
    """The values that startup reads from one copy of the control store."""

    term: int
    revision: int
    is_replicated: bool
    is_complete: bool
    control: frozenset[DriveId]
    records: Mapping[DriveId, DriveRecord]
    runs: Runs
    cluster: str = ""
    addresses: Mapping[NodeId, str] = {}
    marked: frozenset[DriveId] = frozenset()
    partitions_count: int = 0
    """The number of catalog partitions that have replicas; 0 until all of them were created."""


class _Drive(NamedTuple):
    """The result of inspecting one data directory: its drive identity, its control store copy, and any reason it is unusable."""

    identity: DriveIdentity | None
    cause: str
    copy: ControlCopy | None
    newer: str = ""
    unopened: str = ""
    """Why its control store copy cannot be opened, unless that is missing or damaged."""


def discover_directories(
    directories: Sequence[Path],
    remote: ControlCopy | None = None,
    *,
    catalog_dirs: Sequence[Path] = (),
    own: NodeId = NO_NODE,
    store: str = "",
    is_shared: bool = False,
) -> tuple[list[DirectoryProbe], RecordedLayout | None]:
    """Inspect each directory, and read the recorded drive layout from the newest control store copy among them.

    A cluster node passes the contents of the cluster's control store as `remote`, and its node ID as `own`. `store` defaults to
    the store of most drives. A disk of another store or node, or a second copy of a drive, is reported as unusable. Blocks.
    """
    data_count, directories = len(directories), [*directories, *catalog_dirs]
    labels = read_labels(directories)
    store = store or main_store(labels)
    strays: dict[Path, str] = {}
    if any(label.store == store for label in labels.values()):  # Otherwise the plan refuses them.
        known = ({}, {}) if remote is None else (remote.records, remote.addresses)
        causes = {at: misplacement(label, store, own, *known) for at, label in labels.items()}
        strays = {at: cause for at, cause in causes.items() if cause}
    drives = {}
    for at in directories:
        try:
            if at not in strays:
                drives[at] = attempt(at, partial(_inspect, at, is_shared=is_shared))
        except TimeoutError:
            strays[at] = HANGS
    copies = [drive.copy for drive in drives.values() if drive.copy is not None]
    newest = remote or max(copies, key=lambda copy: copy[:2], default=None)
    unopened = {at: one._replace(cause=one.unopened) for at, one in drives.items() if one.unopened}
    if remote is None and len(unopened) >= len(copies):  # Otherwise the other copies suffice.
        drives |= unopened
    strays = copies_among(labels, {} if newest is None else newest.records) | strays
    drives |= {at: _Drive(None, cause, None) for at, cause in strays.items()}
    node = own or _local_node(drives, newest)
    records = {} if newest is None else _served_by(node, newest.records)
    neighbours = (
        _neighbours(drives)
        if any(d.identity is None for d in drives.values()) or newest is None
        else {}
    )
    probes = [_probe(directory, drives, records, neighbours) for directory in directories]
    probes[data_count:] = [replace(one, role=CATALOG_ROLE) for one in probes[data_count:]]
    if newest is None:
        return probes, None
    is_local = newest.is_replicated and remote is None
    voters = _voters(at for at in directories if is_local and at not in strays)
    is_concentrated = len(newest.control) == 1 or any(map(is_catalog_drive, records))
    return probes, RecordedLayout(
        node=node,
        is_replicated=newest.is_replicated,
        members={drive: record.path for drive, record in records.items()},
        marked=newest.marked,
        control=newest.control,
        groups=frozenset(voters),
        lacks_partitions=is_concentrated and len(voters) < newest.partitions_count,
        is_complete=newest.is_complete,
        run=newest.runs.last,
        runs=newest.runs.of_drives,
        cluster=newest.cluster,
        is_partial=remote is not None,
    )


def _local_node(drives: Mapping[Path, _Drive], newest: ControlCopy | None) -> NodeId:
    """Return this node's ID, as stored in its data directories.

    Directories that were restored from a backup contain no node ID. In that case the ID comes from the drive records in the
    control store.
    """
    named = most_common_node(_node_in(directory, drive) for directory, drive in drives.items())
    if named or newest is None:
        return named
    found = {drive.identity.drive_id for drive in drives.values() if drive.identity is not None}
    return most_common_node(
        record.node for record in newest.records.values() if record.drive_id in found
    )


def _node_in(directory: Path, drive: _Drive) -> NodeId:
    return NO_NODE if drive.identity is None else read_node(directory, drive.identity.cluster_id)


def _served_by(
    node: NodeId, records: Mapping[DriveId, DriveRecord]
) -> Mapping[DriveId, DriveRecord]:
    """Return the drive records that belong to `node`, including old records that name no node.

    Ownership is decided by node ID and not by path, because two nodes may use the same path.
    """
    return {drive: record for drive, record in records.items() if record.node in (NO_NODE, node)}


def _inspect(directory: Path, *, is_shared: bool) -> _Drive:
    if _exists(directory) and not os.access(directory, os.R_OK | os.X_OK):
        return _Drive(None, _why_not_written(directory), None)
    if newer := newer_file(directory):
        return _Drive(None, "", None, newer)
    try:
        identity = read_identity(directory, is_shared=is_shared)
    except DriveUnavailable as error:
        return _Drive(None, str(error), None)
    if identity is None:
        return _Drive(None, "", None)
    try:
        is_read_only = space_of(directory).is_read_only
        forget_cached(directory / CONTROL_FILE_NAME)
        copy, unopened = _copy_in(directory)
    except OSError as error:
        return _Drive(identity, str(error), None)
    if is_overlaid(directory):
        return _Drive(identity, "", copy, unopened=unopened)
    if is_read_only:
        return _Drive(
            identity,
            "its filesystem is mounted read-only, possibly after a disk error",
            copy,
        )
    if not os.access(directory, os.W_OK | os.X_OK):
        return _Drive(identity, _why_not_written(directory), copy)
    return _Drive(identity, "", copy, unopened=unopened)


def _why_not_written(directory: Path) -> str:
    """Explain why a directory is not writable. A common cause is that an earlier run with sudo made root its owner."""
    owner, user = directory.stat().st_uid, machine.user_id()
    if owner == user:
        return f"its mode {directory.stat().st_mode & 0o7777:04o} does not allow its owner to write"
    return f"it belongs to user {user_name(owner)}, and user {user_name(user)} cannot write it"


def _copy_in(directory: Path) -> tuple[ControlCopy | None, str]:
    """Read the control store copy in a directory. Without one, also return the cause, unless it is missing or damaged."""
    path = directory / CONTROL_FILE_NAME
    if not path.exists():
        return None, ""
    try:
        with closing(ControlReader(path)) as reader:
            return _read_copy(reader), ""
    except (*OBSTACLES, apsw.CantOpenError, apsw.ReadOnlyError, apsw.IOError, OSError) as error:
        return None, f"{path.name} cannot be opened: {error}"
    except (ObjstoreError, apsw.Error, msgspec.DecodeError, ValueError):
        return None, ""


async def read_remote_control(control: ControlStore) -> ControlCopy:
    """Read from a cluster's control store what startup needs: the drive records, and which server start last used each drive."""
    runs = await control.get(RUNS)
    return ControlCopy(
        term=0,
        revision=0,
        is_replicated=True,
        is_complete=True,
        control=frozenset(),
        records=records_in(await control.list(DRIVES)),
        runs=Runs() if runs is None else msgspec.json.decode(runs.value, type=Runs),
        addresses={node: record.address for node, record in (await list_nodes(control)).items()},
    )


def _read_copy(reader: ControlReader) -> ControlCopy:
    keys = TERM_KEY, MEMBERS_KEY, RUNS, CLUSTER_KEY
    term, members, runs, cluster = map(reader.get, keys)
    control = () if members is None else msgspec.json.decode(members.value, type=tuple[str, ...])
    rings = reader.list(METADATA_RINGS, after="", limit=1) if reader.get(FOUNDED) else ()
    return ControlCopy(
        term=0 if term is None else int(term.value),
        revision=reader.revision(),
        is_replicated=members is not None,
        is_complete=bool(reader.list(DATA_RINGS, after="", limit=1)),
        control=frozenset(map(DriveId, control)),
        records=records_in(reader.list(DRIVES, after="", limit=0)),
        runs=Runs() if runs is None else msgspec.json.decode(runs.value, type=Runs),
        cluster="" if cluster is None else cluster.value.decode(),
        partitions_count=Ring.decode(rings[0].value).partitions_count if rings else 0,
        marked=frozenset(marks_in(reader.list(DRIVE_MARKS, after="", limit=0))),
    )


def _voters(directories: Iterable[Path]) -> list[frozenset[DriveId]]:
    """Return the drives that hold a voting replica, for each catalog partition that some directory has.

    If the directories disagree about a partition's voters, the directory with the most up-to-date log of that partition wins.
    """
    members = PartitionMembers({})
    for directory in directories:
        path = directory / CATALOG_FILE_NAME
        with suppress(ObjstoreError, apsw.Error, OSError):
            if _exists(path):
                with closing(
                    attempt(path, partial(_recovered, path), apsw.Connection.close)
                ) as connection:
                    members.find(log_ends(connection))
    return [frozenset(map(DriveId, m.voters)) for m in members.known.values()]


def _recovered(path: Path) -> apsw.Connection:
    forget_cached(path)
    return open_reader(path, cache_kib=CACHE_KIB)


def _probe(
    directory: Path,
    drives: Mapping[Path, _Drive],
    records: Mapping[DriveId, DriveRecord],
    neighbours: Mapping[Path, tuple[str, frozenset[str]]],
) -> DirectoryProbe:
    drive, path = drives[directory], str(directory.absolute())
    if drive.cause == HANGS:
        return DirectoryProbe(path=path, real=path, cause=HANGS)
    real = os.path.realpath(directory)
    identity = drive.identity
    if identity is None:
        served = [record for record in records.values() if record.path == path]
        is_prepared = not drive.cause and (
            any(same_directory(directory, r.device, r.inode) for r in served)
            or is_filesystem(directory)
        )
        claims = (
            f"{at} belongs to a store that has a drive at this path"
            for at, (_, paths) in neighbours.items()
            if path in paths and not at.name.startswith(SET_ASIDE_NAME)
        )
        is_clear = is_prepared or drive.cause
        hint = next(claims, "") or ("" if is_clear else missing_mount(directory, drives))
        return DirectoryProbe(
            path=path,
            real=real,
            cause=drive.cause,
            newer=drive.newer,
            is_of_other_user=_is_of_other_user(directory),
            has_failed=bool(drive.cause and filesystem_failure(directory)),
            is_prepared=is_prepared,
            missing_mount_hint=hint,
        )
    found = read_mark(directory, identity.drive_id)
    near = {str(at) for at, (store, _) in neighbours.items() if store == identity.cluster_id}
    return DirectoryProbe(
        path=path,
        real=real,
        cause=drive.cause,
        is_of_other_user=_is_of_other_user(directory),
        store=identity.cluster_id,
        drive=identity.drive_id,
        node=_node_in(directory, drives[directory]),
        run=0 if found is None else found[0].run,
        is_closed=found is None or found[0].is_closed,
        is_copied=found is not None and found[1],
        has_control=drive.copy is not None,
        has_catalog=_has_content(directory / CATALOG_FILE_NAME),
        is_bootstrap=found is None and _exists(directory / BOOTSTRAP_NAME),
        siblings=tuple(near.union(() if found is None else found[0].paths)),
        cluster="" if drive.copy is not None else cluster_known_in(directory),
    )


def _is_of_other_user(directory: Path) -> bool:
    with suppress(OSError):
        for path, mode in ((directory, os.R_OK | os.W_OK), (directory / IDENTITY_NAME, os.R_OK)):
            if path.stat().st_uid != machine.user_id() and not os.access(path, mode):
                return True
    return False


def _exists(path: Path) -> bool:
    try:
        return path.exists()
    except OSError:
        return False


def _has_content(path: Path) -> bool:
    """Return whether a file is non-empty. A power failure can leave a database file empty, and SQLite would open it as new."""
    try:
        return path.stat().st_size > 0
    except OSError:
        return False


def _neighbours(directories: Iterable[Path]) -> dict[Path, tuple[str, frozenset[str]]]:
    """Find data directories that are not among the configured `directories`, but share a parent directory with one of them.

    Map each one to a pair: the ID of its object store, and the paths of all data directories of that store.
    """
    named = {directory.absolute() for directory in directories}
    siblings: list[Path] = []
    for parent in {directory.parent for directory in responding(named)}:
        with suppress(OSError):
            found = islice(parent.iterdir(), NEIGHBOURS_MAX)
            siblings += (at for at in found if at not in named and not is_system_entry(at.name))
    # Only a mount point or a link can lead to another filesystem, which may hang although the parent responds.
    points = read_mounts()
    real = {parent: Path(os.path.realpath(parent)) for parent in {at.parent for at in siblings}}
    elsewhere = [
        at
        for at in siblings
        if real[at.parent] / at.name in points or os.path.islink(at)  # noqa: PTH114 - never raises
    ]
    reachable(elsewhere)
    return {at: _claims(at) for at in responding(siblings) if _exists(at / IDENTITY_NAME)}


def _claims(directory: Path) -> tuple[str, frozenset[str]]:
    try:
        identity = read_identity(directory)
    except DriveUnavailable:
        identity = None
    if identity is None:
        return "", frozenset()
    mark = read_mark(directory, identity.drive_id)
    if mark is not None:
        return identity.cluster_id, frozenset(mark[0].paths)
    copy, _ = _copy_in(directory)
    records = {} if copy is None else copy.records
    return identity.cluster_id, frozenset(record.path for record in records.values())


# --- mounts


def missing_mount(directory: Path, others: Iterable[Path], *, wanted: Path = _FSTAB) -> str:
    """Return a message that explains why an empty directory looks like a missing mount, or "" if it does not.

    Either of these signs is enough:
    * The fstab file at the path `wanted` lists a mount point at or above the directory, but nothing is mounted there.
    * The directory is not a mount point, but one of its siblings is the mount point of a data directory in `others`. If the
      directory does not exist, this test uses its nearest existing parent, which must be empty.
    """
    folder = Path(os.path.realpath(directory))
    for point in _points(wanted):
        if point in (folder, *folder.parents) and not os.path.ismount(point):
            return f"nothing is mounted at {point}, although {wanted} lists it"
    while not _exists(folder):
        folder = folder.parent
    mounts = {_mount_above(Path(os.path.realpath(other))) for other in responding(others)}
    beside = [mount for mount in sorted(mounts) if mount.parent == folder.parent != mount]
    if beside and folder not in mounts and _is_empty(folder):
        return f"nothing is mounted at {folder}, unlike at {beside[0]}"
    return ""


def _points(table: Path) -> Iterator[Path]:
    try:
        lines = table.read_text(errors="surrogateescape").splitlines()
    except OSError:
        return
    for line in lines:
        words = line.split("#")[0].split()
        if len(words) > 1 and words[1].startswith("/") and words[1] != "/":
            yield Path(words[1].replace("\\040", " "))


def _mount_above(path: Path) -> Path:
    return next(folder for folder in (path, *path.parents) if os.path.ismount(folder))


def _is_empty(path: Path) -> bool:
    try:
        return path.is_dir() and all(is_system_entry(one.name) for one in path.iterdir())
    except OSError:
        return False


def is_filesystem(directory: Path) -> bool:
    """Return whether the root of a filesystem is mounted at this path.

    Startup uses this to tell a new, empty drive from a mount point whose drive is not mounted.
    """
    try:
        lines = _MOUNTS.read_text(errors="surrogateescape").splitlines()
    except OSError:
        return False
    point = os.path.realpath(volume_of(directory)).replace(" ", "\\040")
    return any(line.split()[3:5] == ["/", point] for line in lines)
