"""Repair of a restored store's databases and root keys from their intact copies.

A server needs a majority of the replicas, because a missing drive may return with later writes. What a backup lacks cannot
return, so one intact replica is enough.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path

import msgspec

from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.replica import HISTORY_COUNT, MEMBERS_KEY
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.cluster.control.store import Change
from objstore.cluster.control.writer import ControlWriter
from objstore.config.root_keys import ROOT_KEYS_FILE, stored_root_keys
from objstore.config.settings import AccessSettings
from objstore.consensus import Membership, encode_membership
from objstore.integrity.database_check import DatabaseCheck
from objstore.integrity.store_reader import StoreLayout, read_layout
from objstore.metadata.replicas.log import ReplicaLog, log_ends
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME, open_catalog_writer
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.model.names import DriveId
from objstore.model.startup import StartupError
from objstore.storage.atomic_files import replace_file

__all__ = ["repair_catalog", "repair_control", "repair_root_keys"]


def repair_root_keys(directories: Collection[Path]) -> Iterator[str]:
    """Give all directories the most common valid root keys, since a server reads the first copy. Yield warnings."""
    files = {
        at: (at / ROOT_KEYS_FILE).read_bytes()
        for at in directories
        if (at / ROOT_KEYS_FILE).exists()
    }
    valid = Counter[bytes]()
    for directory, content in files.items():
        with suppress(StartupError):
            valid[content] += bool(stored_root_keys(AccessSettings(), [directory]))
    for directory, content in files.items():
        if not valid:
            yield f"{directory / ROOT_KEYS_FILE} is damaged: delete it, and the server generates new root keys"
        elif content != (best := valid.most_common(1)[0][0]):
            replace_file(directory / ROOT_KEYS_FILE, best)
            yield f"a damaged {ROOT_KEYS_FILE} was replaced with another copy in {directory}"


def repair_control(drives: Mapping[DriveId, Path], databases: DatabaseCheck) -> bool:
    """Replace the damaged and missing replicas of the control store. Return whether the intact ones were a minority."""
    intact = {
        drive: directory
        for drive, directory in drives.items()
        if (directory / CONTROL_FILE_NAME).exists()
        and (drive, CONTROL_FILE_NAME) not in databases.damaged
    }
    if (layout := read_layout(list(intact.values()))) is None:
        return False
    with closing(ControlReader(layout.control_file)) as reader:
        item = reader.get(MEMBERS_KEY)
    members = set() if item is None else msgspec.json.decode(item.value, type=set[DriveId])
    for drive in members & drives.keys() - intact.keys():
        databases.damaged.setdefault((drive, CONTROL_FILE_NAME), "it is missing")
        replace_file(drives[drive] / CONTROL_FILE_NAME, layout.control_file.read_bytes())
    if 0 < len(members) >= 2 * len(members & drives.keys()):
        _make_control_voters(layout.control_file, intact)
    return 0 < len(members) >= 2 * len(members & intact.keys())


def _make_control_voters(newest: Path, drives: Mapping[DriveId, Path]) -> None:
    """Give these drives the newest state of the control store, and make them its only voters."""
    with _control_writer(newest) as writer:
        voters = Change(MEMBERS_KEY, msgspec.json.encode(sorted(drives)), writer.revision() + 1)
        writer.transact(partial(writer.append, [voters]))
        items, history = writer.items(), writer.history()
    for directory in drives.values():
        with _control_writer(directory / CONTROL_FILE_NAME) as writer:
            writer.transact(partial(writer.replace, items, history))


@contextmanager
def _control_writer(path: Path) -> Iterator[ControlWriter]:
    writer = ControlWriter(path, history_count=HISTORY_COUNT)
    try:
        yield writer
    finally:
        writer.close(checkpoint=True)


def repair_catalog(
    layout: StoreLayout,
    drives: Mapping[DriveId, Path],
    databases: DatabaseCheck,
    faults: Mapping[DriveId, str],
) -> bool:
    """Empty the unusable catalog files and take their votes, so that the server refills them from the others.

    Files from damaged packs stay if they may be needed. Return whether the rest were a minority of some partition.
    """
    if layout.metadata is None or layout.metadata.width == 1:
        return False  # The other files have at most former replicas.
    usable = {drive for drive in databases.applied if not faults.get(drive)}
    missing = set(range(layout.metadata.partitions_count))
    if databases.losses.unreadable or missing.difference(
        *map(databases.applied.__getitem__, usable)
    ):
        usable = set(databases.applied)
    if not usable or (usable == drives.keys() and not layout.lacks_majority(usable)):
        return False
    is_minority = False
    for drive, directory in drives.items():
        if drive not in usable:
            for path in directory.glob(f"{CATALOG_FILE_NAME}*"):
                path.unlink()
        with (
            suppress(*READ_ERRORS),
            closing(open_catalog_writer(directory / CATALOG_FILE_NAME)) as connection,
            connection,
        ):
            for partition, end in (log_ends(connection) if drive in usable else {}).items():
                missing.discard(partition)
                left = tuple(voter for voter in end.membership.voters if DriveId(voter) in usable)
                is_minority |= 2 * len(left) <= len(end.membership.voters)
                if left:
                    ReplicaLog(connection).set_membership(
                        partition, encode_membership(Membership(left))
                    )
    return is_minority or bool(missing)
