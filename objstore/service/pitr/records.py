"""The records of restores in the control store.

A running restore is the item `jobs/restore/<ID>`. When it ends, its record moves below the configuration prefix of its bucket,
and is deleted with the bucket.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from enum import StrEnum
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from objstore.cluster.control.keys import RUNNING_RESTORES
from objstore.cluster.control.store import ControlStore
from objstore.model.errors import RestoreInProgress
from objstore.model.instant import Instant
from objstore.model.names import BucketId
from objstore.model.objects import BucketRecord
from objstore.model.versioned import RecordCodec
from objstore.service.registry import configuration_prefix

__all__ = [
    "ONE_KEY_MARK",
    "ROLLBACK_MARK",
    "Demand",
    "Phase",
    "Plan",
    "Progress",
    "Requester",
    "RestoreRecords",
    "RestoreRun",
    "RestoreState",
]

ROLLBACK_MARK: Final = "r"
"""In the ID of a restore, it precedes the ID of a table rollback. Apart from the marks, an ID is hexadecimal."""
ONE_KEY_MARK: Final = "k"
"""In the ID of a dry run of one key, it stands for the field `keys`, which would need a higher feature level."""
_KEPT_PER_BUCKET: Final = 20
_CHANGES_MAX: Final = 100
_FAILURES_MAX: Final = 1000
_FAILURE_BYTES_MAX: Final = 200_000


class RestoreState(StrEnum):
    """The values are stored, and shown in the admin API."""

    RUNNING = "running"
    DONE = "done"
    CANCELLED = "cancelled"
    FAILED = "failed"


class Phase(StrEnum):
    """The passes over the keys, in order. The values are stored, and shown in the admin API."""

    CHECK = "check"
    COPY = "copy"
    DELETE = "delete"


class Demand(Struct, array_like=True):
    """What the copies of a restore add to its bucket and to the drives."""

    copies: int = 0
    objects: int = 0
    """The copies that replace no object."""
    net_bytes: int = 0
    peak_bytes: int | None = None
    """The highest growth that a quota is checked against if the copies are made in key order. None if no copy adds bytes."""
    gross_bytes: int = 0
    """The size of all copies. Writes in flight count in full, whatever they replace."""
    drive_bytes: int = 0


class Plan(Struct, array_like=True):
    """The pass that a restore is in, and what the earlier passes have found."""

    phase: Phase = Phase.CHECK
    position: bytes = b""
    """The last key that this pass has finished."""
    demand: Demand = field(default_factory=Demand)
    is_serial: bool = False
    """Whether a quota has room only for one copy at a time."""
    deletions: int = 0
    """Keys that the copy pass has left to the delete pass, and that have no outcome yet."""
    has_failed_copy: bool = False


class Requester(Struct, frozen=True, array_like=True):
    """The credentials and the circumstances of the request that began a restore. It holds no secret key."""

    arn: str
    access_key: str
    session_token: str = ""
    peer: str = ""
    scheme: str = "http"
    tls_version: str = ""
    headers: tuple[tuple[bytes, bytes], ...] = ()


class Progress(Struct, array_like=True):
    """The outcomes of keys."""

    position: bytes = b""
    """Set only by releases that restore in one pass. If one of them takes a restore over, it starts at the first key."""
    restored: int = 0
    deleted: int = 0
    unchanged: int = 0
    skipped: int = 0
    failed: int = 0
    size_bytes: int = 0
    customer_encrypted: int = 0
    changes: list[tuple[bytes, int | None]] = []
    """The first changed keys, each with its restored size, or None if it was deleted."""
    failures: list[tuple[bytes, str, str]] = []
    """The first failed or skipped keys, each with a code and a message."""
    has_unknown_history: bool = False
    """Whether a damaged record hid what a key held."""

    def add_change(self, key: bytes, size: int | None) -> None:
        self.deleted += size is None
        self.restored += size is not None
        self.size_bytes += size or 0
        if len(self.changes) < _CHANGES_MAX:
            self.changes.append((key, size))

    def add_failure(self, key: bytes, code: str, message: str) -> None:
        if len(self.failures) < _FAILURES_MAX and (
            sum(len(key) + len(text) for key, _, text in self.failures) < _FAILURE_BYTES_MAX
        ):
            self.failures.append((key, code, message))


class RestoreRun(Struct, array_like=True):
    """One restore."""

    id: str
    bucket: str
    bucket_id: BucketId
    prefix: bytes
    at: Instant
    started: Instant
    requester: Requester
    is_dry_run: bool
    is_exact: bool
    """Whether the restore window covers `at`."""
    state: RestoreState = RestoreState.RUNNING
    error: str = ""
    ended: Instant | None = None
    is_cancel_requested: bool = False
    progress: Progress = field(default_factory=Progress)
    plan: Plan | None = None
    """None before the first step. Older releases drop this field and the next two, which restarts the checks."""
    allows_data_loss: bool = False
    deletes_after_failures: bool = False
    snapshot: int = 0
    """If set, the restore returns to this snapshot. `at` is then its creation time, and `is_exact` is false."""
    undo_snapshot: int = 0
    """The snapshot that was taken at the start (`objstore.service.pitr.snapshots`)."""
    keys: tuple[bytes, ...] = ()
    """If set, only these keys are restored. They are sorted, and start with `prefix`. Only a table rollback has several."""

    def covers(self, key: bytes) -> bool:
        return key in self.keys if self.keys else key.startswith(self.prefix)

    def overlaps(self, other: RestoreRun) -> bool:
        if self.keys or other.keys:
            return any(self.covers(key) and other.covers(key) for key in self.keys + other.keys)
        return self.covers(other.prefix) or other.covers(self.prefix)

    @property
    def rollback(self) -> str:
        """The ID of the table rollback that this restore is part of, if any. Such a restore deletes no key."""
        return self.id.partition(ROLLBACK_MARK)[2]

    @property
    def undo_name(self) -> str:
        return f"before-restore-{self.id}"

    @property
    def needs_undo_snapshot(self) -> bool:
        """Whether the restore takes one, or would if it were not a dry run."""
        return bool(self.snapshot) and not self.allows_data_loss

    @property
    def has_ended_unchanged(self) -> bool:
        """Whether the restore has ended, and no attempt can have changed a key."""
        done = self.progress
        if self.state is RestoreState.RUNNING:
            return False
        is_idle = not (done.restored or done.deleted or done.skipped or done.failed)
        return self.cursor[0] in {None, Phase.CHECK} or (
            self.state is RestoreState.DONE and is_idle
        )

    @property
    def cursor(self) -> tuple[Phase | None, bytes]:
        """The pass and its last finished key."""
        plan = self.plan
        return (None, self.progress.position) if plan is None else (plan.phase, plan.position)


_CODEC: Final = RecordCodec(RestoreRun, version=2)


class RestoreRecords:
    """Stores restores. Changes are conditional, so two coordinators cannot overwrite each other's progress."""

    def __init__(self, control: ControlStore) -> None:
        self._control = control

    async def add(self, run: RestoreRun) -> None:
        await self._control.put(RUNNING_RESTORES + run.id, _encode(run), expected_revision=0)

    async def exists(self, restore_id: str, bucket: BucketRecord) -> bool:
        """Return whether a restore was recorded. Raises `Unavailable` instead of relying on the local mirror."""
        for prefix in (RUNNING_RESTORES, _ended_prefix(bucket)):
            if await self._control.get(prefix + restore_id) is not None:
                return True
        return False

    async def running(self, restore_id: str = "") -> list[tuple[RestoreRun, int]]:
        """Return the unfinished restores, or one of them, with their revisions. A listing reads only the local mirror."""
        items = await self._control.list(RUNNING_RESTORES + restore_id)
        return [(_decode(item.value), item.revision) for item in items]

    async def snapshots_in_use(self, bucket: BucketRecord) -> dict[int, str]:
        """Return the snapshots that running restores need, each with the ID of such a restore."""
        return {
            snapshot: run.id
            for run, _ in await self.running()
            if run.bucket_id == bucket.bucket_id and run.ended is None
            for snapshot in (run.snapshot, run.undo_snapshot)
            if snapshot
        }

    async def require_unused(self, bucket: BucketRecord, snapshot: int) -> None:
        if restore := (await self.snapshots_in_use(bucket)).get(snapshot):
            message = f"Restore {restore} uses the snapshot. Wait for it or cancel it."
            raise RestoreInProgress(message)

    async def of_bucket(self, bucket: BucketRecord, restore_id: str = "") -> Sequence[RestoreRun]:
        """Return the restores of a bucket, or one of them, newest first."""
        runs = {run.id: run for run, _ in await self.running(restore_id)}
        for item in await self._control.list(_ended_prefix(bucket) + restore_id):
            run = _decode(item.value)
            runs[run.id] = run
        newest_first = (runs[name] for name in sorted(runs, reverse=True))
        return [run for run in newest_first if run.bucket_id == bucket.bucket_id]

    async def undone_by(self, bucket: BucketRecord, snapshot: str) -> RestoreRun | None:
        """Return the restore whose undo snapshot has this name or ID."""
        runs = (run for run in await self.of_bucket(bucket) if run.undo_snapshot)
        runs = (run for run in runs if not (run.rollback and run.keys))
        return next((r for r in runs if snapshot in {str(r.undo_snapshot), r.undo_name}), None)

    async def save(self, run: RestoreRun, cursor: tuple[Phase | None, bytes]) -> bool:
        """Store progress that continues from `cursor`. Return False if another coordinator got there first."""
        while found := await self.running(run.id):
            stored, revision = found[0]
            if stored.cursor != cursor or stored.state is not RestoreState.RUNNING:
                break
            run.is_cancel_requested = stored.is_cancel_requested
            if await self._swap(run, revision):
                return True
        return False

    async def request_cancel(self, restore_id: str) -> None:
        while found := await self.running(restore_id):
            run, revision = found[0]
            if await self._swap(replace(run, is_cancel_requested=True), revision):
                return

    async def archive(
        self, run: RestoreRun, bucket: BucketRecord | None, snapshots: Collection[int] = ()
    ) -> None:
        """Move an ended restore to its bucket, or drop it if that is gone.

        An old restore of a prefix or a key stays, without its lists of keys, while its undo snapshot is among `snapshots`.
        """
        if bucket is not None:
            prefix = _ended_prefix(bucket)
            ended = replace(run, requester=Requester(run.requester.arn, ""))
            await self._control.put(prefix + run.id, _encode(ended))
            for item in (await self._control.list(prefix))[:-_KEPT_PER_BUCKET]:
                old = _decode(item.value)
                if old.id == run.id:
                    continue
                if len(old.keys) > 1 or not (old.prefix and old.undo_snapshot in snapshots):
                    await self._control.delete(item.key)
                elif old.progress.changes or old.progress.failures:
                    old.progress.changes, old.progress.failures = [], []
                    await self._control.put(item.key, _encode(old))
        await self._control.delete(RUNNING_RESTORES + run.id)

    async def _swap(self, run: RestoreRun, revision: int) -> bool:
        key, value = RUNNING_RESTORES + run.id, _encode(run)
        return await self._control.put(key, value, expected_revision=revision) is not None


def _encode(run: RestoreRun) -> bytes:
    return _CODEC.encode(replace(run, keys=()) if ONE_KEY_MARK in run.id else run)


def _decode(value: bytes) -> RestoreRun:
    run = _CODEC.decode(value)
    return replace(run, keys=(run.prefix,)) if ONE_KEY_MARK in run.id else run


def _ended_prefix(bucket: BucketRecord) -> str:
    return f"{configuration_prefix(bucket)}restores/"
