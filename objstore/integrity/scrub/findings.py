"""The list of unrecoverable objects: one item of the control store for each, so that it survives restarts and elections.

An entry moves to a second list when its damage is superseded (`objstore.metadata.sqlite.superseded_damage`). That list raises no
alarm. It only preserves the time at which the damage was found.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Final

import msgspec
import xxhash

from objstore.cluster.control.keys import SUPERSEDED, UNRECOVERABLE
from objstore.cluster.control.store import ControlStore, Item
from objstore.integrity.scrub.calls import RowPosition, Subject
from objstore.metadata.sqlite.extent_owners import Owner
from objstore.metadata.sqlite.superseded_damage import DamageHistory
from objstore.model.errors import Corrupt
from objstore.model.instant import Instant
from objstore.model.names import BucketId, PartitionId
from objstore.model.versioned import RecordCodec

__all__ = [
    "FINDINGS_MAX",
    "SUPERSEDED",
    "UNRECOVERABLE",
    "Finding",
    "Findings",
    "decode_findings",
    "finding_id",
    "history_of",
]

FINDINGS_MAX: Final = 10_000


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


def decode_findings(items: Iterable[Item]) -> list[tuple[str, Finding]]:
    """Return the entries of either list with their IDs."""
    found = []
    for item in items:
        with suppress(Corrupt):  # The next pass writes the entry again.
            found.append((item.key.rpartition("/")[2], _CODEC.decode(item.value)))
    return found


def history_of(findings: Iterable[tuple[str, Finding]], now: Instant) -> DamageHistory:
    found = {
        Owner(BucketId(one.subject.bucket_id), one.subject.key, one.subject.version_id): one.found
        for _, one in findings
    }
    return DamageHistory(found, now)


class Findings:
    """Reads and changes one of the lists."""

    def __init__(self, control: ControlStore, prefix: str = UNRECOVERABLE) -> None:
        self._prefix = prefix
        self._control = control

    async def count(self) -> int:
        return len(await self._control.list(self._prefix))

    async def page(self, after: str = "", limit: int = 0) -> Sequence[tuple[str, Finding]]:
        """Return entries with their IDs, in the order of the IDs."""
        items = await self._control.list(self._prefix, after=self._prefix + after, limit=limit)
        return decode_findings(items)

    async def put(self, name: str, finding: Finding) -> None:
        await self._control.put(self._prefix + name, _CODEC.encode(finding))

    async def remove(self, name: str, finding: Finding) -> None:
        """Remove an entry, unless a pass has written it again since it was read."""
        item = await self._control.get(self._prefix + name)
        if item is not None and item.value == _CODEC.encode(finding):
            await self._control.delete(item.key, expected_revision=item.revision)
