"""Rollback of one table or view to a bucket snapshot.

A rollback takes an undo snapshot, runs a restore that deletes nothing for each location of the table, checks the
table's files and restores those outside its locations. Then it moves the pointer if the undo snapshot still has the current one.
It has no record of its own: the client repeats its request with the rollback's ID, which is part of the name of the undo snapshot
and of the IDs of the restores. The position of the check is only in memory, so another node starts it again.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import product
from typing import Annotated, Final, Literal

import msgspec
from msgspec import Meta, Struct

from objstore.admin.errors import ConsoleError
from objstore.admin.principal import AdminPrincipal
from objstore.admin.protection.restores import (
    Restore,
    requester_of,
    require_no_conflict,
    shown_restore,
)
from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import FeatureGate
from objstore.iceberg.errors import (
    AlreadyExists,
    BadRequest,
    CatalogError,
    CommitFailed,
    NoSuchTable,
    NotFound,
    public_message,
)
from objstore.iceberg.files import BucketFiles
from objstore.iceberg.names import SEPARATOR, TableName, checked_name, checked_namespace, folder_of
from objstore.iceberg.references import Incomplete, Lost, References
from objstore.iceberg.state import CatalogState, Table
from objstore.iceberg.store import CatalogStore
from objstore.iceberg.tables import read_metadata
from objstore.model.buckets.snapshots import created_at
from objstore.model.errors import ObjstoreError
from objstore.model.features import KEY_RESTORES, TABLE_ROLLBACKS
from objstore.model.names import shared_prefix
from objstore.service.pitr.records import ROLLBACK_MARK, RestoreRecords, RestoreRun, RestoreState
from objstore.service.ports import Ids
from objstore.service.registry import BucketRegistry
from objstore.service.snapshots.registry import SnapshotRegistry, view_of

__all__ = ["NewTableRollback", "Rollbacks", "TableRollback"]

_POLL_S: Final = 0.02
_POLLS: Final = 50
"""A request waits about 1 second for the restores, and checks files for as long."""
_KEYS_PER_RESTORE: Final = 200
_RUNS_SHOWN: Final = 16
_CHECKS_MAX: Final = 16
_ABANDONED_S: Final = 120.0

_Entry = tuple[TableName, Table]


class NewTableRollback(Struct, frozen=True, forbid_unknown_fields=True):
    """The parameters of a rollback."""

    bucket: str
    namespace: str
    """Its levels are separated by the character U+001F."""
    name: str
    """The table's present name, or its name in the snapshot. It has this name afterwards."""
    snapshot: str
    """The name or ID of a bucket snapshot."""
    dry_run: bool = False
    id: Annotated[str, Meta(pattern=r"\A([0-9a-f]{16})?\Z")] = ""
    """Empty to start. While the state is `running`, repeat the request with the ID from the response."""
    allow_incomplete: bool = False
    """Move the pointer even if a file of the table is missing or cannot be checked."""


class TableRollback(Struct, frozen=True, kw_only=True):
    """A rollback and its progress. That of a dry run says what would happen."""

    id: str
    state: Literal["running", "done", "failed"]
    error: str
    dry_run: bool
    metadata_location: str
    previous_metadata_location: str | None
    """Null if the table had been dropped."""
    previous_name: tuple[str, ...] | None
    """The levels of the namespace, then the name."""
    undo_snapshot: str | None
    """The ID of the bucket snapshot that was taken at the start. A rollback to it undoes this one."""
    restores: list[Restore]
    """One for each location of the table, then the latest ones of files outside them."""


@dataclass(frozen=True)
class _Move:
    """The change of the catalog object."""

    name: TableName
    target: Table
    previous: _Entry | None
    namespace_properties: dict[str, str]

    @property
    def after(self) -> Table:
        """The table keeps its later locations, because their files stay."""
        later = () if self.previous is None or self.name.is_view else self.previous[1].locations
        return Table(self.target.metadata, tuple(dict.fromkeys(self.target.locations + later)))

    def apply(self, state: CatalogState) -> CatalogState:
        if state.find(self.name) == self.after:
            return state
        if self.previous is not None:
            if state.find(self.previous[0]) != self.previous[1]:
                raise CommitFailed(
                    "The table has changed since the rollback began, and was left as it is. Stop its writers and try again."
                )
            state = state.without_table(self.previous[0])
        if SEPARATOR.join(self.name.namespace) not in state.namespaces:
            state = state.with_namespace(self.name.namespace, self.namespace_properties)
        state.require_unused(self.name)
        return state.with_table(self.name, self.after)


@dataclass
class _Check:
    """The unfinished check of a rollback's files."""

    walk: AsyncIterator[Lost]
    lost: Lost = field(default_factory=dict)
    runs: list[RestoreRun] = field(default_factory=list)
    is_done: bool = False
    expiry: asyncio.TimerHandle | None = None


class Rollbacks:
    """Starts and continues rollbacks."""

    def __init__(
        self, control: ControlStore, registry: BucketRegistry, snapshots: SnapshotRegistry, ids: Ids
    ) -> None:
        self._features = FeatureGate(control)
        self._records = RestoreRecords(control)
        self._snapshots = snapshots
        self._registry = registry
        self._ids = ids
        self._checks: dict[object, _Check] = {}
        self._store = CatalogStore()
        self._starting = asyncio.Lock()

    async def advance(
        self, principal: AdminPrincipal, files: BucketFiles, request: NewTableRollback
    ) -> TableRollback:
        levels = checked_namespace(tuple(request.namespace.split(SEPARATOR)))
        name, bucket = TableName(levels, checked_name(request.name)), files.bucket
        await files.require("PutObject", name.folder)
        principal.require("CreateBucketSnapshot", bucket)
        snapshot = (await self._snapshots.find(bucket, request.snapshot)).id
        async with self._starting:
            rollback, undo = request.id, 0
            if not rollback:
                move = await self._plan(files, name, snapshot, 0)
                runs = self._new_runs(principal, files, move, snapshot, request)
                rollback = await self._begin(files, runs)
            if not request.dry_run:
                undo = (await self._snapshots.find(bucket, _undo_name(rollback))).id
            move = await self._plan(files, name, snapshot, undo)
            request = msgspec.structs.replace(request, id=rollback)
            runs = self._new_runs(principal, files, move, snapshot, request)
            started = [await self._ensure(files, run, undo) for run in runs]
        runs, error, is_checked = await self._wait(files, started), "", False
        if all(map(_has_succeeded, runs)):
            owner = principal.caller.identity.access_key, snapshot, request
            how = request.dry_run, request.allow_incomplete
            references = References(files, self._registry.find, move.target, snapshot, *how)
            check = self._checks.pop(owner, None) or _Check(references.walk())
            is_checked, error = await self._check(principal, files, check, runs[0])
            runs += check.runs
            self._keep(owner, check, is_needed=not (is_checked or error))
        if not error and all(run.ended for run in runs) and not all(map(_has_succeeded, runs)):
            error = "Not all files can be restored."
        return await self._finish(files, move, runs, undo, error if error or is_checked else None)

    def _keep(self, owner: object, check: _Check, *, is_needed: bool) -> None:
        """Keep a check for the next request."""
        if check.expiry is not None:
            check.expiry.cancel()
        if is_needed:
            if len(self._checks) >= _CHECKS_MAX:
                del self._checks[next(iter(self._checks))]
            self._checks[owner] = check
            check.expiry = asyncio.get_running_loop().call_later(
                _ABANDONED_S, self._checks.pop, owner, None
            )

    async def _check(
        self, principal: AdminPrincipal, files: BucketFiles, check: _Check, first: RestoreRun
    ) -> tuple[bool, str]:
        """Continue a check for one request. Return whether all files exist now, and the error."""
        clock = files.services.clock
        deadline_s = clock.monotonic_s() + _POLLS * _POLL_S
        try:
            stored = reversed(await self._records.of_bucket(files.bucket))
            runs = [run for run in stored if run.keys and run.rollback == first.rollback]
            check.runs = await self._wait(files, (runs or check.runs)[-_RUNS_SHOWN:])
            while all(map(_has_succeeded, check.runs)):
                if check.is_done:
                    return True, ""
                lost = await anext(check.walk, None)
                check.lost |= lost or {}
                check.is_done = lost is None
                if check.lost and (check.is_done or len(check.lost) >= _KEYS_PER_RESTORE):
                    check.runs.append(await self._restore(principal, files, check.lost, first))
                    check.lost = {}
                if clock.monotonic_s() > deadline_s:
                    break
        except Incomplete as error:
            return False, f"{error} To do without it, allow an incomplete rollback."
        except (CatalogError, ConsoleError, ObjstoreError) as error:
            cause = public_message(error) if isinstance(error, ObjstoreError) else str(error)
            files_left = (
                f" {files.uri(min(check.lost).decode())} must be restored." if check.lost else ""
            )
            return False, f"The table's files cannot be checked.{files_left} {cause}"
        return False, ""

    async def _restore(
        self, principal: AdminPrincipal, files: BucketFiles, lost: Lost, first: RestoreRun
    ) -> RestoreRun:
        """Start restoring files outside the table's locations. A dry run stores no record, so the feature level stays."""
        keys = tuple(sorted(lost))
        prefix = shared_prefix([key.decode() for key in keys])
        _require_listing(principal, files, prefix, first.snapshot)
        where = (
            self._ids.data(principal.now).hex() + ROLLBACK_MARK + first.rollback,
            first.bucket,
            first.bucket_id,
        )
        when = first.at, principal.now, requester_of(principal)
        run = RestoreRun(
            *where,
            prefix.encode(),
            *when,
            first.is_dry_run,
            is_exact=False,
            snapshot=first.snapshot,
            keys=keys,
        )
        if run.is_dry_run and await self._features.is_supported(KEY_RESTORES):
            run.state, run.ended = RestoreState.DONE, principal.now
            for key in keys:
                run.progress.add_change(key, lost[key])
            return run
        await self._features.require(KEY_RESTORES)
        undo = await self._snapshots.find(files.bucket, _undo_name(first.rollback))
        async with self._starting:
            return await self._ensure(files, run, undo.id)

    async def _plan(self, files: BucketFiles, name: TableName, snapshot: int, start: int) -> _Move:
        """Authorize and check the rollback against the undo snapshot `start`, or the live bucket for 0."""
        old, new = (replace(files, bucket=view_of(files.bucket, one)) for one in (snapshot, start))
        then, now = await self._store.read(old), await self._store.read(new)
        source = _named(then, name) or _located(then, _named(now, name))
        if source is None:
            await files.require("ListObjectsV2", name.folder)
            raise NoSuchTable(f"The snapshot has no table or view {name}.")
        name, target = name._replace(is_view=source[0].is_view), source[1]
        for key in (target.metadata, *(f"{one}/" for one in target.locations)):
            await files.require("PutObject", key)
        previous = await _successor(files, now, name, source, await _uuid(old, target))
        if previous is not None:
            operation = "PutObject" if previous[0] == name else "DeleteObject"
            await files.require(operation, previous[1].metadata)
        if (namespace := SEPARATOR.join(name.namespace)) not in now.namespaces:
            await files.require("PutObject", folder_of(name.namespace))
        entry = then.namespaces.get(namespace)
        move = _Move(name, target, previous, {} if entry is None else entry.properties)
        move.apply(now)  # Reject an overlapping location before anything is restored to it.
        return move

    def _new_runs(
        self,
        principal: AdminPrincipal,
        files: BucketFiles,
        move: _Move,
        snapshot: int,
        request: NewTableRollback,
    ) -> list[RestoreRun]:
        bucket, now, runs = files.bucket, principal.now, []
        suffix = ROLLBACK_MARK + (request.id or secrets.token_hex(8))
        for prefix in (f"{one}/" for one in move.target.locations):
            _require_listing(principal, files, prefix, snapshot)
            where = self._ids.data(now).hex() + suffix, bucket.name, bucket.bucket_id
            when = created_at(snapshot), now, requester_of(principal)
            how = request.dry_run, False
            runs.append(RestoreRun(*where, prefix.encode(), *when, *how, snapshot=snapshot))
        return runs

    async def _begin(self, files: BucketFiles, runs: list[RestoreRun]) -> str:
        """Return the ID of a new rollback, or of the same one if it was interrupted and is still restoring files."""
        for run, _ in await self._records.running():
            if run.rollback and run.ended is None and any(_is_same(run, one) for one in runs):
                return run.rollback
        for run in runs:
            await require_no_conflict(self._records, run)
        if not runs[0].is_dry_run:
            await self._features.require(TABLE_ROLLBACKS)
            await self._snapshots.create(files.bucket, _undo_name(runs[0].rollback))
        return runs[0].rollback

    async def _ensure(self, files: BucketFiles, new: RestoreRun, undo: int) -> RestoreRun:
        for run in await self._records.of_bucket(files.bucket):
            if run.rollback == new.rollback and _is_same(run, new):
                return run
        await require_no_conflict(self._records, new)
        if not new.is_dry_run:
            await self._features.require(TABLE_ROLLBACKS)
        new.undo_snapshot = undo
        await self._records.add(new)
        return new

    async def _wait(self, files: BucketFiles, runs: list[RestoreRun]) -> list[RestoreRun]:
        for _ in range(_POLLS):
            if all(run.ended is not None for run in runs):
                break
            await asyncio.sleep(_POLL_S)
            runs = [
                r if r.ended else (await self._records.of_bucket(files.bucket, r.id) or [r])[0]
                for r in runs
            ]
        return runs

    async def _finish(
        self, files: BucketFiles, move: _Move, runs: list[RestoreRun], undo: int, error: str | None
    ) -> TableRollback:
        """`error` is None while the rollback runs, and empty if all files exist."""
        restores = [shown_restore(run) for run in runs]
        is_running, is_restored = error is None, error == ""
        moves = is_restored and move.previous != (move.name, move.after)
        error = f"The table stays at its present commit. {error}" if error else ""
        if undo and not (is_running or moves or any(one.undo_snapshot for one in restores)):
            await self._snapshots.delete(files.bucket, undo)
            undo = 0
        try:
            if is_restored and not runs[0].is_dry_run:
                await read_metadata(files, move.target.metadata)
                state = await self._store.read(files)
                if move.apply(state) is not state:
                    await self._store.change(files, move.apply)
        except CatalogError as failure:
            error = failure.message
        except ObjstoreError as failure:
            error = public_message(failure)
        previous = move.previous
        return TableRollback(
            id=runs[0].rollback,
            state="running" if is_running else "failed" if error else "done",
            error=error,
            dry_run=runs[0].is_dry_run,
            metadata_location=files.uri(move.target.metadata),
            previous_metadata_location=previous and files.uri(previous[1].metadata),
            previous_name=previous and (*previous[0].namespace, previous[0].name),
            undo_snapshot=str(undo) if undo else None,
            restores=restores,
        )


def _undo_name(rollback: str) -> str:
    return f"before-rollback-{rollback}"


def _require_listing(
    principal: AdminPrincipal, files: BucketFiles, prefix: str, snapshot: int
) -> None:
    for view in (files.bucket, view_of(files.bucket, snapshot)):
        principal.require("ListObjectVersions", view, query={"prefix": prefix})


def _has_succeeded(run: RestoreRun) -> bool:
    return run.state is RestoreState.DONE and not run.progress.failures


def _is_same(one: RestoreRun, other: RestoreRun) -> bool:
    fields = ("bucket_id", "prefix", "keys", "snapshot", "is_dry_run")
    return all(getattr(one, name) == getattr(other, name) for name in fields)


async def _successor(
    files: BucketFiles, now: CatalogState, name: TableName, source: _Entry, uuid: object
) -> _Entry | None:
    """Return what has become of a table of the snapshot. Raises if another table has its location or the name."""
    located, named = _located(now, source), _named(now, name)
    found, is_same = located or named, located is not None
    if found is not None and found[1].metadata != source[1].metadata:
        with suppress(NotFound, BadRequest):  # A rollback repairs a lost or damaged file.
            is_same = await _uuid(files, found[1]) == uuid
    if located is not None and not is_same:
        where = files.uri(located[1].locations[0])
        raise AlreadyExists(f"{where} now belongs to another table. Drop that one first.")
    if named is not None and not (is_same and named == found):
        raise AlreadyExists(f"The name {name} now belongs to another table. Rename that one first.")
    return found


def _named(state: CatalogState, name: TableName) -> _Entry | None:
    names = (name._replace(is_view=is_view) for is_view in (False, True))
    return next(((one, table) for one in names if (table := state.find(one))), None)


def _located(state: CatalogState, other: _Entry | None) -> _Entry | None:
    """Find a table of another state under any name. A table keeps its earlier locations."""
    locations = set(() if other is None else other[1].locations)
    for levels, is_view in product(state.all_namespaces(), (False, True)):
        for name, table in state.namespace(levels).of_kind(is_view=is_view).items():
            if not locations.isdisjoint(table.locations):
                return TableName(levels, name, is_view), table
    return None


class _Identified(Struct, frozen=True, rename="kebab"):
    table_uuid: object = None
    view_uuid: object = None


async def _uuid(files: BucketFiles, table: Table) -> _Identified:
    return msgspec.json.decode(await read_metadata(files, table.metadata), type=_Identified)
