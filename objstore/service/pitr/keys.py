"""The restore of one key: decides from its history what to change, checks the change, and makes it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple

from msgspec.structs import replace

from objstore.metadata.catalog import Catalog
from objstore.model.buckets.warehouse import is_reserved
from objstore.model.charges import SourceAddress
from objstore.model.errors import CorruptRecord, NoSuchVersion, PreconditionFailed
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.model.restore_window import RETIRED
from objstore.service.pitr.attributes import is_copy_of
from objstore.service.pitr.history import KeyHistory, Listed
from objstore.service.pitr.losses import LossCheck, key_failure
from objstore.service.pitr.master_keys import MasterKeyCheck
from objstore.service.pitr.permissions import RestorePermissions
from objstore.service.pitr.records import RestoreRun
from objstore.service.pitr.writer import Destination, RestoreWriter
from objstore.service.snapshots.registry import view_of

__all__ = ["KeyChange", "KeyRestorer", "is_overwritten", "is_untouched", "needs_deletion"]

_WITHHELD: Final = "The key was not deleted, because other keys could not be restored and it may hold their content."
_CATALOG_KEPT: Final = (
    "The tables stay at their present commits, because other keys could not be restored."
)


class KeyChange(NamedTuple):
    """A change that has passed its checks."""

    source: ObjectVersion | None
    """The version to copy, or None for a deletion."""
    to: Destination | None = None
    """None if the change has been made already."""


def is_untouched(history: KeyHistory) -> bool:
    """Return whether the listing alone shows that a key did not change between the target time and the start."""
    return not history.is_damaged and _identity(history.target) == _identity(history.at_start)


def needs_deletion(history: KeyHistory) -> bool:
    """Return whether a key did not exist at the target time, and did at the start."""
    is_absent = not history.is_damaged and _identity(history.target) is None
    return is_absent and _identity(history.at_start) is not None


def is_overwritten(history: KeyHistory) -> bool:
    """Return whether an object was written to a key after the start."""
    return _identity(history.current) not in {None, _identity(history.at_start)}


@dataclass(frozen=True, kw_only=True)
class KeyRestorer:
    """Restores one page of keys. Both methods return None if a key needs no change.

    They raise `PreconditionFailed` if a client changed the key during the restore.
    """

    run: RestoreRun
    bucket: BucketRecord
    catalog: Catalog
    writer: RestoreWriter
    permissions: RestorePermissions
    losses: LossCheck
    master_keys: MasterKeyCheck
    checkpoint: Callable[[], Awaitable[None]]

    async def check(self, history: KeyHistory) -> KeyChange | None:
        """Make every check that needs no object data."""
        if history.is_damaged:
            raise CorruptRecord("the record of a version cannot be read")
        key, target = history.key, history.target
        source = await self._find(target)
        if await self._is_equal(source, target, history.at_start):
            return None
        if _identity(history.current) != _identity(history.at_start):
            if await self._is_equal(source, target, history.current):
                return KeyChange(source)  # An attempt ended before it saved its progress.
            raise PreconditionFailed
        current = (await self.catalog.find(self.bucket, key, with_data=False)).version
        current = None if current is None or current.is_delete_marker else current
        if _identity_of(current) != _identity(history.current):
            raise PreconditionFailed
        if source is not None and target is not None:
            call = await self.permissions.to_restore(key, target, source, current)
            call = replace(call, restores=await self._address(source, target))
        elif current is not None:
            call = self.permissions.to_delete(current)
        else:
            return None
        require_safe = partial(self.losses.require_safe, key, source)
        to = Destination(self.run, call, key, current, self.checkpoint, require_safe)
        if source is not None:
            self.writer.validate(to, source)
            await self.master_keys.require(self.bucket, source)
        await require_safe()
        return KeyChange(source, to)

    async def restore(self, history: KeyHistory) -> KeyChange | None:
        """Check a key and change it. A dry run reads the data instead of copying it, so it meets the same damage."""
        run, change = self.run, await self.check(history)
        if change is None or change.to is None:
            return change
        if run.plan is not None and run.plan.has_failed_copy and not run.deletes_after_failures:
            if is_reserved(self.bucket, history.key):
                raise key_failure("DeletionWithheld", _CATALOG_KEPT)
            if change.source is None:
                raise key_failure("DeletionWithheld", _WITHHELD)
        if change.source is None:
            if not run.is_dry_run:
                await self.writer.delete(change.to)
        elif run.is_dry_run:
            await self.writer.read_through(change.to, change.source)
        else:
            await self.writer.copy(change.to, change.source)
        return change

    async def _address(self, source: ObjectVersion, target: Listed) -> SourceAddress | None:
        """Return where the catalog finds the source of a copy, if quotas can count the two together."""
        if not await self.writer.shares_charges(self.run, self.bucket):
            return None
        if not source.key.startswith(RETIRED):
            return SourceAddress(source.version_id, snapshot=target.snapshot)
        snapshot = await self.losses.snapshots.keeper_of(source)
        return SourceAddress(source.version_id, is_retired=not snapshot, snapshot=snapshot)

    async def _find(self, listed: Listed | None) -> ObjectVersion | None:
        """Return the record of a listed object, or None for a delete marker or a missing key."""
        if listed is None or listed.is_delete_marker:
            return None
        view = view_of(self.bucket, listed.snapshot)
        version = (await self.catalog.find(view, *listed.address)).version
        if version is None or (version.last_modified, version.etag) != (
            listed.last_modified,
            listed.etag,
        ):
            if listed.address[1] == listed.version_id:  # A client has replaced or deleted it.
                raise PreconditionFailed
            raise NoSuchVersion("The version has left the restore window.")
        return version

    async def _is_equal(
        self, source: ObjectVersion | None, target: Listed | None, other: Listed | None
    ) -> bool:
        """Compare content and attributes, so that repeating a restore writes nothing."""
        if source is None or other is None or other.is_delete_marker:
            return _identity(target) == _identity(other)
        if source.etag != other.etag:
            return False
        found = await self._find(other)
        return found is not None and is_copy_of(source, found)


def _identity(listed: Listed | None) -> tuple[int, str, str, int] | None:
    return None if listed is None or listed.is_delete_marker else listed[:4]


def _identity_of(version: ObjectVersion | None) -> tuple[int, str, str, int] | None:
    if version is None:
        return None
    arrived = version.arrived or version.last_modified
    return version.last_modified, version.version_id, version.etag, arrived
