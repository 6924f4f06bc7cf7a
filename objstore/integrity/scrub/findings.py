"""The list of unrecoverable objects: one item of the control store for each, so that it survives restarts and elections."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import msgspec
import xxhash

from objstore.cluster.control.store import ControlStore
from objstore.integrity.scrub.calls import RowPosition, Subject
from objstore.model.errors import Corrupt
from objstore.model.instant import Instant
from objstore.model.names import PartitionId
from objstore.model.versioned import RecordCodec

__all__ = ["FINDINGS_MAX", "Finding", "Findings", "finding_id"]

FINDINGS_MAX: Final = 10_000
_PREFIX: Final = "scrub/unrecoverable/"


class Finding(msgspec.Struct, array_like=True):
    """An object that cannot be repaired, or catalog damage that belongs to no known object."""

    subject: Subject
    bucket: str
    cause: str
    found: Instant
    pass_number: int
    """The last pass that saw the damage."""
    partition: PartitionId
    data_id: bytes = b""
    """The damaged extent, if the damage is in shards."""
    row: RowPosition | None = None
    """The damaged row, if the damage is in the catalog and the row can be looked up."""


def finding_id(subject: Subject, cause: str = "") -> str:
    """Return one ID for each object version or upload. Damage without either is identified by its cause."""
    name = subject.upload_id or ((subject.key, subject.version_id) if subject.key else [cause])
    return xxhash.xxh3_128_hexdigest(msgspec.msgpack.encode((subject.bucket_id, name)))


_CODEC: Final = RecordCodec(Finding, version=1)


class Findings:
    """Reads and changes the list."""

    def __init__(self, control: ControlStore) -> None:
        self._control = control

    async def count(self) -> int:
        return len(await self._control.list(_PREFIX))

    async def page(self, after: str = "", limit: int = 0) -> Sequence[tuple[str, Finding]]:
        """Return entries with their IDs, in the order of the IDs."""
        found = []
        for item in await self._control.list(_PREFIX, after=_PREFIX + after, limit=limit):
            with suppress(Corrupt):  # The next pass writes the entry again.
                found.append((item.key.removeprefix(_PREFIX), _CODEC.decode(item.value)))
        return found

    async def put(self, name: str, finding: Finding) -> None:
        await self._control.put(_PREFIX + name, _CODEC.encode(finding))

    async def remove(self, name: str, finding: Finding) -> None:
        """Remove an entry, unless a pass has written it again since it was read."""
        item = await self._control.get(_PREFIX + name)
        if item is not None and item.value == _CODEC.encode(finding):
            await self._control.delete(item.key, expected_revision=item.revision)
