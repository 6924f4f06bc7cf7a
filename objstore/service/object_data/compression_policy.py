"""Which writes are compressed: the bucket's setting, or else the server's, or else the default in the control store."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec.structs import asdict, replace

from objstore.cluster.control.cache import ControlCache
from objstore.cluster.control.keys import COMPRESSION_KEY
from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import FeatureGate
from objstore.model.errors import InvalidArgument
from objstore.model.features import COMPRESSION
from objstore.model.objects import BucketRecord
from objstore.model.stored_form import CompressionSetting
from objstore.model.versioned import RecordCodec
from objstore.service.optional_feature import OptionalFeature

__all__ = ["CompressionPolicy"]

_CODEC: Final = RecordCodec(CompressionSetting, version=1)


class CompressionPolicy:
    """`fixed` has the server's settings, which override single fields of the stored default."""

    def __init__(self, control: ControlStore, fixed: Mapping[str, bool] | None = None) -> None:
        self.fixed = fixed or {}
        self.gate = FeatureGate(control)
        self._control = control
        self._cache = ControlCache[CompressionSetting](control)
        self._feature = OptionalFeature(self.gate, COMPRESSION, raises_level=True)

    async def default(self) -> CompressionSetting:
        cached = self._cache.entries()
        if not cached:
            cached[COMPRESSION_KEY] = replace(await self._stored(), **self.fixed)
        return cached[COMPRESSION_KEY]

    async def _stored(self) -> CompressionSetting:
        """A listing reads only the mirror, whereas `get` asks etcd for a missing item."""
        items = await self._control.list(COMPRESSION_KEY, limit=1)
        return _CODEC.decode(items[0].value) if items else CompressionSetting()

    async def set_default(self, setting: CompressionSetting) -> None:
        """Raises `UpgradeIncomplete`, and `InvalidArgument` if the server's settings contradict the change."""
        actual = replace(setting, **self.fixed)
        if actual != setting and (actual.is_enabled or setting.is_enabled):
            raise InvalidArgument(
                "The server's settings `compression` and `compress_encrypted` (or MINIO_COMPRESSION_*) ask for another default. "
                "Change them and restart the server, or change single buckets."
            )
        if setting.is_enabled:
            await self.gate.require(COMPRESSION)
        free = {name: value for name, value in asdict(setting).items() if name not in self.fixed}
        await self._control.put(
            COMPRESSION_KEY, _CODEC.encode(replace(await self._stored(), **free))
        )

    async def setting_of(self, bucket: BucketRecord) -> CompressionSetting:
        return bucket.compression or await self.default()

    async def covers(self, bucket: BucketRecord, *, is_encrypted: bool) -> bool:
        """Return whether to compress a write. While any node runs an older release, nothing is compressed."""
        setting = await self.setting_of(bucket)
        return setting.covers(is_encrypted=is_encrypted) and await self._feature.is_enabled()
