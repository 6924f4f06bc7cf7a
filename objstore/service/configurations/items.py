"""The control-store items that hold bucket configurations: their keys, and cached reads.

An item is immutable, so it can be cached forever. It is deleted once the bucket record refers to its successor.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, cast

from objstore.cluster.control.store import ControlStore
from objstore.model.errors import CorruptRecord, NoSuchBucket
from objstore.model.objects import BucketRecord
from objstore.model.versioned import RecordCodec
from objstore.s3.configurations.kind import ConfigurationKind
from objstore.service.registry import BucketRegistry, configuration_prefix

__all__ = ["ConfigurationItems", "codec_of", "item_key", "key_in_use"]

_CACHED_MAX: Final = 256


def codec_of(kind: ConfigurationKind[Any]) -> RecordCodec[Any]:
    """Return the codec, which every kind with items has."""
    return cast("RecordCodec[Any]", kind.codec)


def item_key(bucket: BucketRecord, kind: ConfigurationKind[Any], item_id: str) -> str:
    return f"{configuration_prefix(bucket)}{kind.subresource}/{item_id}"


def key_in_use(bucket: BucketRecord, kind: ConfigurationKind[Any]) -> str | None:
    """Return the key of the item that a record refers to, or None if the configuration is not set."""
    item_id = dict(bucket.configurations).get(kind.subresource)
    return None if item_id is None else item_key(bucket, kind, item_id)


class ConfigurationItems:
    """Reads the items that bucket records refer to."""

    def __init__(self, registry: BucketRegistry, control: ControlStore) -> None:
        self._registry = registry
        self._control = control
        self._cache: dict[str, Any] = {}

    async def read(
        self, bucket: BucketRecord, kinds: Sequence[ConfigurationKind[Any]]
    ) -> tuple[BucketRecord, list[Any]]:
        """Return a record and its value of each kind, or None for one that is not set.

        The record is the given one, or a later one if an item has been replaced since.
        """
        values: list[Any] = []
        while len(values) < len(kinds):
            kind = kinds[len(values)]
            key = key_in_use(bucket, kind)
            value = None if key is None else await self._value(key, kind)
            if key is None or value is not None:
                values.append(value)
                continue
            bucket, values = await self._current(bucket), []
            if key_in_use(bucket, kind) == key:
                raise CorruptRecord("a bucket refers to a missing configuration", key=key)
        return bucket, values

    async def _value(self, key: str, kind: ConfigurationKind[Any]) -> object:
        if key not in self._cache:
            item = await self._control.get(key)
            if item is None:
                return None
            if len(self._cache) >= _CACHED_MAX:
                self._cache.clear()
            self._cache[key] = codec_of(kind).decode(item.value)
        return self._cache[key]

    async def _current(self, bucket: BucketRecord) -> BucketRecord:
        current = await self._registry.find(bucket.name)
        if current is None or current.bucket_id != bucket.bucket_id or current.is_deleting:
            raise NoSuchBucket(bucket_name=bucket.name)
        return current
