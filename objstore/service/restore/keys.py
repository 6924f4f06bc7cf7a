"""The restore of one key: decides from its history what to change, authorizes the change, and makes it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import NamedTuple, cast

from objstore.metadata.catalog import Catalog
from objstore.model.encryption import EncryptionMode
from objstore.model.errors import CorruptRecord, NoSuchVersion, PreconditionFailed
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.service.account_quota import AccountQuotas
from objstore.service.ports import BodySource, Call
from objstore.service.restore.history import KeyHistory, Listed
from objstore.service.restore.permissions import RestorePermissions
from objstore.service.restore.records import RestoreRun
from objstore.service.restore.writer import Destination, RestoreWriter

__all__ = ["KeyChange", "KeyRestorer", "is_untouched"]


class KeyChange(NamedTuple):
    """A change that a restore has made, or would make."""

    size: int | None
    """None for a deletion."""
    has_customer_key: bool = False


class _Sized(NamedTuple):
    """All that the account quota needs of a request body."""

    size: int


def is_untouched(history: KeyHistory) -> bool:
    """Return whether the listing alone shows that a key did not change between the target time and the start."""
    return not history.is_damaged and _identity(history.target) == _identity(history.at_start)


@dataclass(frozen=True)
class KeyRestorer:
    """Restores keys for one restore."""

    run: RestoreRun
    bucket: BucketRecord
    catalog: Catalog
    writer: RestoreWriter
    quotas: AccountQuotas
    permissions: RestorePermissions
    checkpoint: Callable[[], Awaitable[None]]

    async def restore(self, history: KeyHistory) -> KeyChange | None:
        """Return None if the key needs no change. Raises `PreconditionFailed` if a client changed it during the restore."""
        if history.is_damaged:
            raise CorruptRecord("the arrival of a version is unknown")
        key, target = history.key, history.target
        source = await self._find(target)
        if await self._is_equal(source, target, history.at_start):
            return None
        change = KeyChange(None) if source is None else _copy_of(source)
        if _identity(history.current) != _identity(history.at_start):
            if await self._is_equal(source, target, history.current):
                return change  # An earlier attempt was interrupted before it saved its progress.
            raise PreconditionFailed
        current = (await self.catalog.find(self.bucket, key, with_data=False)).version
        current = None if current is None or current.is_delete_marker else current
        if _identity_of(current) != _identity(history.current):
            raise PreconditionFailed
        to = Destination(self.run, self.bucket, key, current, self.checkpoint)
        if source is not None and target is not None:
            self.permissions.to_restore(key, target.version_id, source, current)
            if not self.run.is_dry_run:
                await self._copy(to, source)
        elif current is not None:
            self.permissions.to_delete(current)
            if not self.run.is_dry_run:
                await self.writer.delete(to)
        return change

    async def _copy(self, to: Destination, source: ObjectVersion) -> None:
        async def write(call: Call, _: object) -> None:
            await self.writer.copy(to._replace(bucket=call.bucket), source)

        body = cast("BodySource", _Sized(source.size))
        call = Call(self.permissions.caller.identity, self.run.started, "", self.bucket, body)
        await self.quotas.keep("put_object", write)(call, None)

    async def _find(self, listed: Listed | None) -> ObjectVersion | None:
        """Return the record of a listed object, or None for a delete marker or a missing key."""
        if listed is None or listed.is_delete_marker:
            return None
        version = (await self.catalog.find(self.bucket, *listed.address)).version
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
        return found is not None and _attributes(found) == _attributes(source)


def _identity(listed: Listed | None) -> tuple[int, str, str, int] | None:
    return None if listed is None or listed.is_delete_marker else listed[:4]


def _identity_of(version: ObjectVersion | None) -> tuple[int, str, str, int] | None:
    if version is None:
        return None
    arrived = version.arrived or version.last_modified
    return version.last_modified, version.version_id, version.etag, arrived


def _attributes(version: ObjectVersion) -> tuple[object, ...]:
    mode = version.encryption and version.encryption.mode
    return version.size, version.system, version.user, version.tags, version.acl, mode


def _copy_of(source: ObjectVersion) -> KeyChange:
    mode = source.encryption and source.encryption.mode
    return KeyChange(source.size, mode is EncryptionMode.CUSTOMER)
