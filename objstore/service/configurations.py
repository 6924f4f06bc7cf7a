"""Generic Get, Put and Delete of bucket configurations (`objstore.s3.configurations`), and their storage.

Every request decodes the bucket record, so a new kind is stored in a separate control-store item. The item is immutable: each
Put writes one under a fresh ID, points the bucket record to it, and deletes the previous one. A change therefore takes effect
atomically with the record, and an item can be cached forever. A crash in between leaves an unreferenced item, which is deleted
with the bucket.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any, Final, TypeVar, cast

from msgspec.structs import replace

from objstore.cluster.control.store import VALUE_BYTES_MAX, ControlStore
from objstore.cluster.feature_level import FeatureGate
from objstore.model.errors import (
    CorruptRecord,
    InvariantError,
    MaxMessageLengthExceeded,
    NoSuchBucket,
    ObjstoreError,
    Unavailable,
)
from objstore.model.features import feature_of
from objstore.model.objects import BucketRecord
from objstore.model.versioned import RecordCodec
from objstore.s3.configurations.kind import Configuration, ConfigurationKind
from objstore.service.ports import Call, Ids
from objstore.service.registry import BucketRegistry, configuration_prefix

__all__ = ["ConfigurationService"]

T = TypeVar("T")

_CACHED_MAX: Final = 256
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
        self._cache: dict[str, Any] = {}

    async def get_bucket_configuration(self, call: Call, request: Configuration) -> object:
        """Return the value, or None if it is not set."""
        return await self.read(call.bucket, request.kind)

    async def set_bucket_configuration(self, call: Call, request: Configuration) -> None:
        """Serve Put and Delete."""
        await self.write(call.bucket, request.kind, request.value)

    async def read(self, bucket: BucketRecord, kind: ConfigurationKind[T]) -> T | None:
        """Return a configuration, or None if it is not set. It is at least as new as the given record."""
        if kind.field:
            stored = getattr(bucket, kind.field)
            if stored == _FIELD_DEFAULTS[kind.field]:
                return None
            return cast("T", stored) if kind.codec is None else kind.codec.decode(stored)
        key = _item_key(bucket, kind)
        while key is not None and key not in self._cache:
            item = await self._control.get(key)
            if item is not None:
                if len(self._cache) >= _CACHED_MAX:
                    self._cache.clear()
                self._cache[key] = _codec(kind).decode(item.value)
                break
            missing, key = key, _item_key(await self._current(bucket), kind)
            if key == missing:
                raise CorruptRecord("a bucket refers to a missing configuration", key=key)
        return None if key is None else cast("T", self._cache[key])

    async def write(
        self, bucket: BucketRecord, kind: ConfigurationKind[T], value: T | None
    ) -> None:
        """Replace a configuration, or remove it if the value is None. Raises `UpgradeIncomplete` for a kind that a node lacks."""
        if not kind.field:
            await self._write_item(bucket, kind, value)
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
    ) -> None:
        added = [] if value is None else [await self._add_item(bucket, kind, value)]
        item_ids = {item_id for _, item_id in added}

        def change(present: BucketRecord) -> BucketRecord:
            _validate(kind, value, present)
            references = dict(present.configurations)
            if previous := references.pop(kind.subresource, None):
                item_ids.add(previous)
            return replace(present, configurations=tuple(sorted([*references.items(), *added])))

        try:
            await self._registry.change(bucket, change)
        except Unavailable:
            raise  # The record may still come to refer to the new item.
        except ObjstoreError:
            await self._delete_unreferenced(bucket, kind, item_ids)
            raise
        await self._delete_unreferenced(bucket, kind, item_ids)

    async def _add_item(
        self, bucket: BucketRecord, kind: ConfigurationKind[Any], value: Any
    ) -> tuple[str, str]:
        """Store a value and return its reference. Only a valid value may raise the feature level."""
        _validate(kind, value, bucket)
        data = _codec(kind).encode(value)
        if len(data) > VALUE_BYTES_MAX:
            raise MaxMessageLengthExceeded(max_message_length_bytes=VALUE_BYTES_MAX)
        feature = feature_of(f"?{kind.subresource}")
        if feature is None:
            raise InvariantError(f"?{kind.subresource} is missing from the table of features")
        await self._features.require(feature)
        await self._features.admit(value)
        item_id = self._ids.op().hex()
        await self._control.put(_key(bucket, kind, item_id), data)
        return kind.subresource, item_id

    async def _delete_unreferenced(
        self, bucket: BucketRecord, kind: ConfigurationKind[Any], item_ids: set[str]
    ) -> None:
        """Delete the given items, except the one in use. A failure only leaves them until the bucket is deleted."""
        with suppress(Unavailable):
            current = await self._registry.find(bucket.name)
            in_use = None if current is None else _item_key(current, kind)
            for item_id in item_ids:
                if (key := _key(bucket, kind, item_id)) != in_use:
                    await self._control.delete(key)

    async def _current(self, bucket: BucketRecord) -> BucketRecord:
        current = await self._registry.find(bucket.name)
        if current is None or current.bucket_id != bucket.bucket_id or current.is_deleting:
            raise NoSuchBucket(bucket_name=bucket.name)
        return current


def _validate(kind: ConfigurationKind[T], value: T | None, bucket: BucketRecord) -> None:
    if value is not None and kind.validate is not None:
        kind.validate(value, bucket)


def _codec(kind: ConfigurationKind[T]) -> RecordCodec[T]:
    return cast("RecordCodec[T]", kind.codec)


def _key(bucket: BucketRecord, kind: ConfigurationKind[Any], item_id: str) -> str:
    return f"{configuration_prefix(bucket)}{kind.subresource}/{item_id}"


def _item_key(bucket: BucketRecord, kind: ConfigurationKind[Any]) -> str | None:
    item_id = dict(bucket.configurations).get(kind.subresource)
    return None if item_id is None else _key(bucket, kind, item_id)
