"""Consistent point-in-time copies of the databases of a running store.

Each file is read in its own transaction, and the transactions are opened one after the other. They are opened again when a
commit in between has made them inconsistent:

- a catalog file has changed while the others were opened, so the copy could have a write and lack an earlier one;
- a replica relies on a log entry that a majority of the voters lack, so the restored store could overrule it;
- a bucket was created or deleted, so the control store and the catalog could disagree about it.

The control store comes last. It hands out the epochs of the log, so the copy never hands out one that a replica
has seen.
"""

from __future__ import annotations

import errno
import os
import stat
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, closing
from functools import partial
from itertools import groupby
from pathlib import Path
from typing import Any, Final, NamedTuple

import apsw

from objstore.backup.progress import CatalogProgress, Counter, counter, ignore
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.consensus import decode_membership
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME, open_catalog_reader
from objstore.metadata.sqlite.row_verifier import READ_ERRORS
from objstore.model.names import DriveId
from objstore.model.startup import StartupError
from objstore.operating_system import machine
from objstore.operating_system.machine import ThreadPool, give_back
from objstore.service.registry import BUCKETS
from objstore.sqlite.opening import PAGE_BYTES, open_private, open_reader

__all__ = ["IF_LOST", "Copied", "Replica", "copy_databases", "is_one_moment"]

_TRIES: Final = 2_000
_AGAIN_S: Final = 0.005
_PAGES: Final = 4_096
_CACHE_KIB: Final = 2_048
_COPY_CACHE_KIB: Final = 256
_VERSION: Final = "PRAGMA data_version"
_HOLD: Final = "BEGIN; SELECT 1 FROM partitions WHERE 0; PRAGMA data_version"
_REPLICAS: Final = """
SELECT partition, membership, relies_on,
    coalesce((SELECT epoch FROM replica_log l WHERE l.partition=c.partition AND entry=relies_on), compacted_epoch),
    max(relies_on, coalesce(last, 0)),
    coalesce((SELECT epoch FROM replica_log l WHERE l.partition=c.partition AND entry=last), compacted_epoch)
FROM (
    SELECT r.partition, membership, compacted_epoch,
        max(committed, compacted_index, coalesce(applied, 0)) AS relies_on,
        (SELECT max(entry) FROM replica_log l WHERE l.partition=r.partition) AS last
    FROM replicas r LEFT JOIN partitions USING (partition) WHERE r.partition>=0
) c
"""
_NO_MAJORITY: Final = (
    "no majority of the catalog's replicas is up to date: "
    "too many directories are missing, or one is being rebuilt"
)
IF_LOST: Final = "If the missing drives are permanently lost, add --without-majority"
_LIST_ALL: Final = (
    "mount and list all directories of the store; during a rebuild, try again when the server logs `rebuild_ended`. "
    f"{IF_LOST}"
)
_REVISION: Final = "SELECT coalesce(max(revision), 0) FROM changes"
_BUCKET_CHANGE: Final = "SELECT 1 FROM changes WHERE revision>? AND key GLOB ? LIMIT 1"


class Replica(NamedTuple):
    """A replica of a partition, as a read transaction shows it."""

    voters: frozenset[str]
    relies_on: int
    """The last log entry that it considers committed."""
    has: int
    """Its last log entry."""
    relies_on_epoch: int = 0
    has_epoch: int = 0


class Copied(NamedTuple):
    """The result of `copy_databases`."""

    skipped: list[str]
    """A warning for each file that could not be opened."""
    is_one_moment: bool
    """False if the server wrote so often that the partitions can be a few milliseconds apart."""


def copy_databases(
    drives: Mapping[DriveId, tuple[Path, Path]],
    partitions_count: int = 0,
    *,
    needs_majority: bool = True,
    show: CatalogProgress = ignore,
) -> Copied:
    """Copy each drive's catalog and control store from the first directory of its pair to the second. Blocks.

    `partitions_count` is that of a replicated catalog. A file that cannot be opened is skipped if other drives have replicas.
    Raises `apsw.Error`, `OSError` or `StartupError` if a copy fails, the files lack a partition, or the read transactions never
    become consistent. Without `needs_majority`, any replica of a partition is enough.
    """
    skipped: list[str] = []
    with ExitStack() as stack:

        def opened(
            name: str,
            reader: Callable[[Path], apsw.Connection],
            probe: Callable[[apsw.Connection], object],
        ) -> dict[DriveId, apsw.Connection]:
            sources = {}
            for drive, (directory, _) in drives.items():
                try:
                    if (directory / name).exists():
                        source = stack.enter_context(closing(reader(directory / name)))
                        probe(source)
                        sources[drive] = source
                except (OSError, *READ_ERRORS) as error:
                    skipped.append(f"{directory / name} cannot be read ({error})")
            if not sources:
                raise StartupError(
                    *skipped,
                    f"no directory has a readable {name}",
                    next_step="list all directories of the store; if the file is lost, restore an earlier backup",
                )
            return sources

        catalogs = opened(CATALOG_FILE_NAME, open_catalog_reader, _replicas)
        found = {partition for source in catalogs.values() for partition in _replicas(source)}
        if len(found) < partitions_count:
            raise StartupError(*skipped, _NO_MAJORITY, next_step=_LIST_ALL)
        controls = opened(
            CONTROL_FILE_NAME,
            partial(open_reader, cache_kib=_CACHE_KIB),
            lambda control: control.execute(_REVISION).get,
        )
        is_still = _hold_together(catalogs, list(controls.values()), needs_majority=needs_majority)
        pages_count = sum(source.pragma("page_count") for source in catalogs.values())
        copy = partial(_copy, on_pages=counter(show, "copying the catalog", pages_count))
        with ThreadPool(len(drives)) as threads:
            for name, sources in ((CONTROL_FILE_NAME, controls), (CATALOG_FILE_NAME, catalogs)):
                paths = [drives[drive][1] / name for drive in sources]
                list(threads.map(copy, sources.values(), paths))
    return Copied(skipped, is_still)


def _hold_together(
    catalogs: Mapping[DriveId, apsw.Connection],
    controls: Sequence[apsw.Connection],
    *,
    needs_majority: bool,
) -> bool:
    """Open a read transaction on each database, such that their views are mutually consistent.

    Return whether all catalog files are at one moment. A server that never pauses for that long must not prevent its backup, so
    the later tries only need each partition to be consistent.
    """
    for number in range(_TRIES):
        revisions = [control.execute(_REVISION).get for control in controls]
        before = [catalog.execute(_VERSION).get for catalog in catalogs.values()]
        held = [catalog.execute(_HOLD).get for catalog in catalogs.values()]
        is_still = (
            held[1:] == before[1:]
        )  # All files then show the moment of the first one's transaction.
        bucket_changes = []
        for control, revision in zip(controls, revisions, strict=True):
            control.execute("BEGIN")
            bucket_changes += control.execute(_BUCKET_CHANGE, (revision, f"{BUCKETS}*")).fetchall()
        if not bucket_changes and (is_still or 2 * number >= _TRIES):
            found = {drive: _replicas(catalog) for drive, catalog in catalogs.items()}
            if not needs_majority or is_one_moment(found):
                return is_still
        for source in (*catalogs.values(), *controls):
            source.execute("COMMIT")
        time.sleep(_AGAIN_S)
    raise StartupError(_NO_MAJORITY, next_step=_LIST_ALL)


def _replicas(source: apsw.Connection) -> dict[int, Replica]:
    """Return the replicas in a file by partition. An unreplicated catalog has none."""
    if not source.execute("SELECT 1 FROM sqlite_schema WHERE name='replicas'").fetchall():
        return {}
    rows: Any = source.execute(_REPLICAS).fetchall()
    return {
        partition: Replica(
            frozenset(decode_membership(membership).voters),
            relies_on,
            has,
            relies_on_epoch,
            has_epoch,
        )
        for partition, membership, relies_on, relies_on_epoch, has, has_epoch in rows
    }


def is_one_moment(found: Mapping[DriveId, Mapping[int, Replica]]) -> bool:
    """Return whether each partition can elect a leader from these copies, and only one that has all committed entries.

    A drive without a copy, such as a failed disk, does not vote in the restored store.
    """
    for partition in {number for replicas in found.values() for number in replicas}:
        replicas = {drive: r[partition] for drive, r in found.items() if partition in r}
        last = max(replicas.values(), key=lambda replica: replica.relies_on)
        # A log that ends in an earlier epoch holds another entry at that index.
        having = [
            drive
            for drive, r in replicas.items()
            if r.has >= last.relies_on and r.has_epoch >= last.relies_on_epoch
        ]
        present = last.voters.intersection(found)
        lacking = present.difference(having)
        if 2 * len(present) <= len(last.voters) or 2 * len(lacking) >= len(last.voters):
            return False
    return True


def _copy(source: apsw.Connection, path: Path, on_pages: Counter) -> None:
    """Copy a database and end its read transaction. The server's WAL grows until then, so all other work comes later."""
    os.close(machine.open_file(path, os.O_CREAT | os.O_EXCL, stat.S_IRUSR | stat.S_IWUSR))
    with closing(open_private(path)) as target:
        try:
            has_holes, scanned_bytes = source.pragma("freelist_count") > _PAGES, 0
            target.pragma("locking_mode", "EXCLUSIVE")  # It then needs no shared memory map.
            target.pragma("synchronous", "OFF")  # The whole backup is synced before its manifest.
            for connection in (source, target):  # No page is used twice.
                connection.pragma("cache_size", -_COPY_CACHE_KIB)
            with target.backup("main", source, "main") as backup:
                while not backup.done:
                    backup.step(_PAGES)
                    on_pages(_PAGES if backup.remaining else 0)
                    if has_holes:
                        scanned_bytes = _release_zeros(path, scanned_bytes)
            source.execute("COMMIT")
            # Produce a single file, without a WAL that could get separated from it.
            target.pragma("journal_mode", "DELETE")
        except apsw.FullError:
            raise
        except apsw.Error as error:
            raise _copy_error(error, source, target) from error


def _release_zeros(path: Path, start: int) -> int:
    """Deallocate the pages of zeros from an offset to the end of a file, and return that end.

    The server deallocates free pages, so a copy that wrote them all could need far more space than the store.
    """
    zeros = bytes(PAGE_BYTES)
    with path.open("r+b") as file:
        file.seek(start)
        for is_zero, pages in groupby(iter(partial(file.read, PAGE_BYTES), b""), zeros.__eq__):
            size_bytes = sum(map(len, pages))
            if is_zero:
                give_back(file.fileno(), start, size_bytes)
            start += size_bytes
    return start


def _copy_error(error: apsw.Error, source: apsw.Connection, target: apsw.Connection) -> OSError:
    """Return the failure of a copy with its cause and both files. SQLite's own message for it can be "not an error"."""
    number = target.system_errno or source.system_errno
    code = apsw.mapping_extended_result_codes.get(getattr(error, "extendedresult", 0), error)
    cause = os.strerror(number) if number else str(code)
    return OSError(number or errno.EIO, cause, source.filename, None, target.filename)
