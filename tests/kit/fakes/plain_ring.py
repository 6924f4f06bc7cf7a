"""A ring without a table: where blocks lie follows from their names, or is the same for all."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from objstore.model.errors import RingUnknown
from objstore.model.names import DriveId, NodeId, Zone
from objstore.model.objects import Scheme
from objstore.replication.scheme import Schemes


class PlainRing:
    """`ShardLocations` over some drives; each block starts at another one, unless `is_turning` is False."""

    version = 3

    def __init__(
        self,
        drives: Iterable[DriveId],
        scheme: Scheme,
        *,
        nodes: Mapping[DriveId, NodeId] | None = None,
        is_turning: bool = True,
    ) -> None:
        self.scheme = scheme
        self.nodes = nodes or {}
        self.zones: Mapping[DriveId, Zone] = {}
        self.tolerance = 1
        self.leaving: frozenset[DriveId] = frozenset()
        self.known: tuple[int, ...] = (self.version,)
        """Versions that were heard of; a test may forget them."""
        self._drives = {self.version: tuple(drives)}
        self._is_turning = is_turning

    @property
    def schemes(self) -> Schemes:
        return Schemes.of(self.scheme)

    def schemes_at(self, _ring_version: int) -> Schemes:
        return self.schemes

    def publish(self, drives: Iterable[DriveId], *, leaving: Iterable[DriveId] = ()) -> None:
        """Place by another ring from now on; what was placed before stays where it is."""
        self.version += 1
        self.known = (*self.known, self.version)
        self._drives[self.version] = tuple(drives)
        self.leaving = frozenset(leaving)

    async def catch_up(self, ring_version: int) -> None:
        """Hear of a version."""
        self.known = (*self.known, ring_version)

    def homes(self, block: bytes, ring_version: int, width: int = 99) -> tuple[DriveId, ...]:
        """Return the drives of a block in shard order."""
        if ring_version not in self.known:
            raise RingUnknown
        drives = self._drives[ring_version]
        turn = sum(block) % len(drives) if self._is_turning else 0
        return (drives[turn:] + drives[:turn])[: min(width, self.scheme.width)]
