"""A feature that requests use if the cluster feature level allows it, and otherwise do without."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from time import monotonic
from typing import Final

from objstore.cluster.feature_level import FeatureGate
from objstore.model.errors import ObjstoreError
from objstore.model.features import Feature

__all__ = ["OptionalFeature"]

_LEVEL_S: Final = 1.0
"""How long a request waits for the cluster feature level, which can need etcd, before it does without the feature."""
_LEVEL_AGAIN_S: Final = 2.0


class OptionalFeature:
    """Caches whether a feature is available."""

    def __init__(self, gate: FeatureGate, feature: Feature, *, raises_level: bool = False) -> None:
        """`raises_level` is for a feature that the operator has asked for."""
        self._raises_level = raises_level
        self._gate = gate
        self._feature = feature
        self._is_enabled = False
        self._disabled_until_s = 0.0

    async def is_enabled(self, *, is_fresh: bool = False) -> bool:
        """By default, this does not raise the feature level of an upgraded store, because that would prevent a rollback."""
        if not self._is_enabled and (is_fresh or monotonic() >= self._disabled_until_s):
            with suppress(ObjstoreError, TimeoutError):
                async with asyncio.timeout(_LEVEL_S):
                    if self._raises_level:
                        await self.enable()
                    self._is_enabled |= await self._gate.is_available(self._feature)
            self._disabled_until_s = monotonic() + _LEVEL_AGAIN_S
        return self._is_enabled

    async def enable(self) -> None:
        """Raise the feature level if necessary. Raises `UpgradeIncomplete`."""
        await self._gate.require(self._feature)
        self._is_enabled = True

    async def try_enable(self, *, is_dry_run: bool = False) -> bool:
        """Raise the feature level if all nodes support it. A dry run only predicts the result."""
        if not self._is_enabled:
            with suppress(ObjstoreError, TimeoutError):
                async with asyncio.timeout(_LEVEL_S):
                    if is_dry_run:
                        return await self._gate.is_supported(self._feature)
                    await self.enable()
        return self._is_enabled
