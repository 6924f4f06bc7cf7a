"""Generic Get, Put and Delete of bucket configurations (`objstore.s3.configurations`), and their storage.

Every request needs the bucket record, so a new kind is stored in a separate control-store item. The item is immutable: each
Put writes one under a fresh ID, points the bucket record to it, and deletes the previous one. A change therefore takes effect
atomically with the record, and an item can be cached forever. A crash in between leaves an unreferenced item, which is deleted
with the bucket.

A kind with a `setting` is also copied into the bucket's partitions (`objstore.service.configurations.propagation`).
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final, TypeVar, cast

from msgspec.structs import replace

from objstore.cluster.control.store import VALUE_BYTES_MAX, ControlStore
from objstore.cluster.feature_level import FeatureGate
from objstore.model.buckets.settings import BucketSettings
from objstore.model.errors import (
    InvariantError,
    MaxMessageLengthExceeded,
    ObjstoreError,
    Unavailable,
)
from objstore.model.features import feature_of
from objstore.model.instant import Instant
from objstore.model.objects import BucketRecord
from objstore.s3.configurations.kind import Configuration, ConfigurationKind
from objstore.service.configurations.items import ConfigurationItems, codec_of, item_key, key_in_use
from objstore.service.configurations.propagation import SettingsPropagation
from objstore.service.ports import Call, Ids
from objstore.service.registry import BucketRegistry

__all__ = ["ConfigurationService"]

T = TypeVar("T")

_FIELD_DEFAULTS: Final = dict(
    zip(BucketRecord.__struct_fields__[::-1], BucketRecord.__struct_defaults__[::-1], strict=False)
)


class ConfigurationService:
    """Reads and writes the configurations of buckets."""

    def __init__(self, registry: BucketRegistry, control: ControlStore, ids: Ids) -> None:
        self._registry = registry
        self._control = control
        self._ids = ids
        self._features = FeatureGate(control)
        self._items = ConfigurationItems(registry, control)
        self.settings = SettingsPropagation(registry, control)

    async def get_bucket_configuration(self, call: Call, request: Configuration) -> object:
        """Return the value, or None if it is not set. A setting is reported only once every partition enforces it."""
        bucket, kind = call.bucket, request.kind
        if not kind.reaches_catalog:
            return await self.read(bucket, kind)
        bucket, (value,) = await self._items.read(bucket, (kind,))
        await self.settle(bucket, call.now)
        return value

    async def settle(self, bucket: BucketRecord, now: Instant) -> None:
        """Return when every partition has the settings of the record."""
        if bucket.has_pending_settings:
            await self.settings.propagate(bucket, now)

    async def set_bucket_configuration(self, call: Call, request: Configuration) -> None:
        await self.write(call.bucket, request.kind, request.value, call.now)

    async def read(self, bucket: BucketRecord, kind: ConfigurationKind[T]) -> T | None:
        """Return a configuration, or None if it is not set. It is at least as new as the given record."""
        if kind.field:
            stored = getattr(bucket, kind.field)
            if stored == _FIELD_DEFAULTS[kind.field]:
                return None
            return cast("T", stored) if kind.codec is None else kind.codec.decode(stored)
        _, (value,) = await self._items.read(bucket, (kind,))
        return cast("T | None", value)

    async def create_with_setting(
        self, record: BucketRecord, kind: ConfigurationKind[T], value: T, now: Instant
    ) -> bool:
        """Create a bucket that has a setting from the moment it is visible. Return False if the name is taken."""
        reference = await self._add_item(record, kind, value)
        record = replace(
            record, configurations=(reference,), settings_revision=1, settings_applied=1
        )
        fields: dict[str, Any] = {kind.setting: value}
        if await self._registry.publish(record, now, BucketSettings(1, **fields)):
            return True
        await self._delete_unreferenced(record, kind, {reference[1]})
        return False

    async def write(
        self, bucket: BucketRecord, kind: ConfigurationKind[T], value: T | None, now: Instant
    ) -> None:
        """Replace a configuration, or remove it if the value is None. Raises `UpgradeIncomplete` for a kind that a node lacks.

        A setting is in force in every partition of the bucket when this returns.
        """
        if not kind.field:
            changed = await self._write_item(bucket, kind, value)
            if kind.reaches_catalog and changed.has_pending_settings:
                await self.settings.propagate(changed, now)
            return
        stored: object = _FIELD_DEFAULTS[kind.field]
        if value is not None:
            stored = value if kind.codec is None else kind.codec.encode(value)

        def change(present: BucketRecord) -> BucketRecord:
            _validate(kind, value, present)
            return replace(present, **{kind.field: stored})

        await self._registry.change(bucket, change)

    async def _write_item(
        self, bucket: BucketRecord, kind: ConfigurationKind[T], value: T | None
    ) -> BucketRecord:
        added = [] if value is None else [await self._add_item(bucket, kind, value)]
        item_ids = {item_id for _, item_id in added}

        def change(present: BucketRecord) -> BucketRecord:
            _validate(kind, value, present)
            references = dict(present.configurations)
            if previous := references.pop(kind.subresource, None):
                item_ids.add(previous)
            is_new_revision = bool(kind.reaches_catalog and (previous or added))
            return replace(
                present,
                configurations=tuple(sorted([*references.items(), *added])),
                settings_revision=present.settings_revision + is_new_revision,
            )

        try:
            changed = await self._registry.change(bucket, change)
        except Unavailable:
            raise  # The record may still come to refer to the new item.
        except ObjstoreError:
            await self._delete_unreferenced(bucket, kind, item_ids)
            raise
        await self._delete_unreferenced(bucket, kind, item_ids)
        return changed

    async def _add_item(
        self, bucket: BucketRecord, kind: ConfigurationKind[Any], value: Any
    ) -> tuple[str, str]:
        """Store a value and return its reference. Only a valid value may raise the feature level."""
        _validate(kind, value, bucket)
        data = codec_of(kind).encode(value)
        if len(data) > VALUE_BYTES_MAX:
            raise MaxMessageLengthExceeded(max_message_length_bytes=VALUE_BYTES_MAX)
        feature = feature_of(f"?{kind.subresource}")
        if feature is None:
            raise InvariantError(f"?{kind.subresource} is missing from the table of features")
        await self._features.require(feature)
        await self._features.admit(value)
        item_id = self._ids.op().hex()
        await self._control.put(item_key(bucket, kind, item_id), data)
        return kind.subresource, item_id

    async def _delete_unreferenced(
        self, bucket: BucketRecord, kind: ConfigurationKind[Any], item_ids: set[str]
    ) -> None:
        """Delete the given items, except the one in use. A failure only leaves them until the bucket is deleted."""
        with suppress(Unavailable):
            current = await self._registry.find(bucket.name)
            in_use = None if current is None else key_in_use(current, kind)
            for item_id in item_ids:
                if (key := item_key(bucket, kind, item_id)) != in_use:
                    await self._control.delete(key)


def _validate(kind: ConfigurationKind[T], value: T | None, bucket: BucketRecord) -> None:
    if value is not None and kind.validate is not None:
        kind.validate(value, bucket)
