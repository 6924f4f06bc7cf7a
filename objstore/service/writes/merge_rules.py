"""Authorization of what a merge does beyond the PutObject or DeleteObject that it was authorized as.

A merge can change the tags and the lock of a stored version, replace a `null` version, and shorten a retention or a lifecycle
period with an old date. Each effect is evaluated as the ordinary request that has it, with that request's condition keys.
The permissions that `docs/replication.md` lists need an Allow. For the others, only an explicit Deny counts.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import astuple, replace

from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import CompleteUpload, MergeVersion
from objstore.model.errors import BadRequestError, InvariantError, NoSuchVersion
from objstore.model.instant import MS_PER_DAY, Instant
from objstore.model.lifecycle.rules import Lifecycle
from objstore.model.merge import NO_ORIGIN, NO_STAMPS, Origin, Provenance, Stamps
from objstore.model.names import NULL_VERSION, ObjectKey, VersionId
from objstore.model.object_lock import LockConfiguration, ObjectLock, Retention
from objstore.model.objects import ObjectVersion, Versioning
from objstore.model.trusted_time import ReadTrustedTime
from objstore.s3.configurations.lifecycle import LIFECYCLE
from objstore.s3.configurations.object_lock import OBJECT_LOCK, has_object_lock
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.ports import Call, Ids, ImpliedRequest
from objstore.service.versions import key_text

__all__ = ["MergeRules"]

_NO_LOCK: Final = ObjectLock()
_VERSIONS_PER_PAGE: Final = 50
_DELETE_NULL: Final = ImpliedRequest("DeleteObject", NULL_VERSION)
_OLDEST_CHANGE: Final = Stamps(retention=1)
"""It replaces the retention that a version was first written with, and yields to every later change."""


class MergeRules:
    """The step of the write path for merged versions."""

    def __init__(
        self,
        catalog: Catalog,
        configurations: ConfigurationService,
        trusted_time: ReadTrustedTime,
        ids: Ids,
    ) -> None:
        self._catalog = catalog
        self._configurations = configurations
        self._trusted_time = trusted_time
        self._ids = ids

    async def admit_version(self, call: Call, command: MergeVersion) -> MergeVersion:
        """Return the command with the governance bypass and the default retention that apply to this caller."""
        version = command.version
        stamps = (version.origin or NO_ORIGIN).stamps
        if stamps != NO_STAMPS:
            bypasses = await _authorize_changes(call, version, stamps)
            command = replace(command, bypass_governance=bypasses)
        if command.is_update:
            return command
        provenance = Provenance(version.version_id, version.last_modified, version.etag)
        await self._authorize_removals(call, version.key, provenance)
        lock = version.lock or _NO_LOCK
        if version.is_delete_marker or lock.retention or not (default := await self._default(call)):
            return command
        # The catalog counts the default period from the version's date, and skips it if the retention was removed.
        chosen = _period(default, version.last_modified)
        if stamps.retention:
            chosen = replace(chosen, until=call.now)
        if await _may_choose(call, version.version_id, chosen):
            return command
        if stamps.retention and await self._find(call, version.key, version.version_id):
            return command  # A change of a stored version, which is authorized above.
        lock = replace(lock, retention=await self._full_period(default))
        return replace(command, version=replace(version, lock=lock))

    async def admit_completion(self, call: Call, command: CompleteUpload) -> None:
        if command.provenance is not None:
            await self._authorize_removals(call, command.key, command.provenance)

    async def retention_extension(self, call: Call, command: CompleteUpload) -> MergeVersion | None:
        """Return the command that gives a completed upload the full default period, if its caller may not choose a shorter one.

        A completion cannot carry a retention. The client gets its response only after this command, and a retry repeats it.
        """
        provenance, default = command.provenance, await self._default(call)
        if provenance is None or default is None:
            return None
        chosen = _period(default, provenance.last_modified)
        if await _may_choose(call, provenance.version_id, chosen):
            return None
        stored = await self._find(call, command.key, provenance.version_id)
        if stored is None:
            raise NoSuchVersion(key=key_text(command.key), version_id=provenance.version_id)
        is_ours = stored.body.upload_id == command.upload_id
        full = await self._full_period(default)
        if (
            not is_ours
            or (stored.lock or _NO_LOCK).retention != chosen
            or full.until <= chosen.until
        ):
            return None
        update = ObjectVersion(
            stored.key,
            stored.version_id,
            stored.last_modified,
            stored.owner,
            etag=stored.etag,
            lock=ObjectLock(full),
            origin=Origin(provenance.is_replica, _OLDEST_CHANGE),
        )
        return MergeVersion(
            op_id=self._ids.op(),
            at=command.at,
            bucket_id=command.bucket_id,
            version=update,
            is_update=True,
            actor=command.actor,
        )

    async def _authorize_removals(self, call: Call, key: ObjectKey, new: Provenance) -> None:
        await self._authorize_replacement(call, key, new)
        await self._authorize_early_expiry(call, key, new)

    async def _authorize_early_expiry(self, call: Call, key: ObjectKey, new: Provenance) -> None:
        """Lifecycle counts `NoncurrentDays` from the date of a version's successor, so an old date deletes that version early.

        Every replica is somewhat late. A date counts as a deletion if it takes away more than half of the period.
        """
        if not call.bucket.has_configuration(LIFECYCLE.subresource):
            return
        lifecycle = await self._configurations.read(call.bucket, LIFECYCLE)
        period_ms = _noncurrent_period_ms(lifecycle, key)
        if period_ms is None or call.now - new.last_modified <= period_ms // 2:
            return
        if (version_id := await self._predecessor(call, key, new)) is not None:
            await call.permission.to_imply(ImpliedRequest("DeleteObject", version_id))

    async def _predecessor(self, call: Call, key: ObjectKey, new: Provenance) -> VersionId | None:
        """Return the stored object that a new version would directly follow. A version that is already stored follows none."""
        after: tuple[bytes, VersionId | None] | None = (b"", None)
        while after is not None:
            page = await self._catalog.list_versions(
                call.bucket, prefix=key, delimiter=b"", after=after, limit=_VERSIONS_PER_PAGE
            )
            for row_key, last_modified, *_, version_id, _, is_delete_marker in page.rows:
                if row_key != key:
                    return None
                if (last_modified, version_id) <= (new.last_modified, new.version_id):
                    is_lost = version_id != new.version_id and not is_delete_marker
                    return VersionId(str(version_id)) if is_lost else None
            after = page.next_marker
        return None

    async def _authorize_replacement(self, call: Call, key: ObjectKey, new: Provenance) -> None:
        """With versioning enabled, no ordinary write replaces a `null` version. Only its deletion removes it."""
        if new.version_id != NULL_VERSION or await call.permission.may_imply(_DELETE_NULL):
            return
        state = await self._catalog.find(call.bucket, key, NULL_VERSION, with_data=False)
        stored = state.version
        if stored is None or state.versioning is not Versioning.ENABLED:
            return
        is_same = (new.last_modified, new.etag) == (stored.last_modified, stored.etag)
        if new.last_modified >= stored.last_modified and not is_same:
            await call.permission.to_imply(_DELETE_NULL)

    async def _default(self, call: Call) -> LockConfiguration | None:
        """Return the bucket's lock configuration if it has a default retention."""
        if not has_object_lock(call.bucket):
            return None
        configuration = await self._configurations.read(call.bucket, OBJECT_LOCK)
        return None if configuration is None or configuration.mode is None else configuration

    async def _full_period(self, default: LockConfiguration) -> Retention:
        return _period(default, (await self._trusted_time()).latest)

    async def _find(
        self, call: Call, key: ObjectKey, version_id: VersionId
    ) -> ObjectVersion | None:
        return (await self._catalog.find(call.bucket, key, version_id, with_data=False)).version


async def _authorize_changes(call: Call, version: ObjectVersion, stamps: Stamps) -> bool:
    """Authorize each stamped attribute, and return whether the caller may shorten a governance retention."""
    if not all(0 <= stamp <= call.now + MS_PER_DAY for stamp in astuple(stamps)):
        raise BadRequestError("A change is dated more than a day ahead. Check the clocks.")
    permission, named, lock = call.permission, version.version_id, version.lock or _NO_LOCK
    if stamps.tags:
        await permission.to_imply(
            ImpliedRequest("PutObjectTagging", named, "s3:putobjecttagging", version.tags)
        )
        if not version.tags:
            await permission.to_imply(ImpliedRequest("DeleteObjectTagging", named))
    if stamps.legal_hold:
        hold = ObjectLock(legal_hold=bool(lock.legal_hold))
        await permission.to_imply(
            ImpliedRequest("PutObjectLegalHold", named, "s3:putobjectlegalhold", lock=hold)
        )
    if not stamps.retention:
        return False
    request = _retention_request(named, lock.retention)
    await permission.to_imply(request)
    return await permission.may_imply(replace(request, needs="s3:bypassgovernanceretention"))


async def _may_choose(call: Call, version_id: VersionId, retention: Retention) -> bool:
    """Return whether the caller could have requested a retention with the upload."""
    request = _retention_request(version_id, retention)
    upload = ImpliedRequest("", lock=request.lock)
    return await call.permission.may_imply(upload) and await call.permission.may_imply(request)


def _retention_request(version_id: VersionId, retention: Retention | None) -> ImpliedRequest:
    lock = ObjectLock(retention)
    return ImpliedRequest("PutObjectRetention", version_id, "s3:putobjectretention", lock=lock)


def _noncurrent_period_ms(lifecycle: Lifecycle | None, key: ObjectKey) -> int | None:
    """Return the shortest time for which the rules of a key's prefix keep a noncurrent version."""
    if lifecycle is None:
        return None
    periods = (
        step.days * lifecycle.day_ms
        for rule in lifecycle.rules
        if rule.is_enabled and key.startswith((rule.filter.prefix or "").encode())
        if (step := rule.noncurrent_expiration) is not None and step.days
    )
    return min(periods, default=None)


def _period(default: LockConfiguration, start: Instant) -> Retention:
    retention = default.default_retention(start)
    if retention is None:
        raise InvariantError("the bucket has no default retention")
    return retention
