"""What compression has saved in a bucket, and what it would save. A survey lists the versions in short steps, and stores nothing.

It samples about 1,000 places. Each byte is equally likely to be chosen, so a few large objects count as much as they weigh.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import Final

import msgspec
import xxhash

from objstore.compression.frames import FRAME_BYTES, compress_frame, is_promising
from objstore.metadata.catalog import Catalog
from objstore.model.encryption import EncryptionMode
from objstore.model.errors import (
    Corrupt,
    DriveUnavailable,
    KmsKeyNotFound,
    KmsUnavailable,
    MasterKeyUnavailable,
)
from objstore.model.instant import Clock
from objstore.model.limits import PARTS_MAX
from objstore.model.names import ObjectKey, VersionId
from objstore.model.objects import BucketRecord, ObjectVersion, Part
from objstore.model.stored_form import CompressionSetting
from objstore.service.object_data.encryption import DataKeys
from objstore.service.object_data.ingest import Ingest
from objstore.service.object_data.reading import ObjectReader

__all__ = ["OBJECT_ERRORS", "Survey", "Surveyor", "is_eligible"]

EXACT_VERSIONS_MAX: Final = 10_000
_SAMPLES: Final = 1000
_OBJECT_SAMPLES_MAX: Final = 64
_PAGE_ROWS: Final = 1000
STEP_S: Final = 1.0
OBJECT_ERRORS: Final = (Corrupt, KmsKeyNotFound, MasterKeyUnavailable)
"""The errors that concern one object, and that a retry would not remove."""
_UNREADABLE: Final = (*OBJECT_ERRORS, DriveUnavailable, KmsUnavailable)


def is_eligible(version: ObjectVersion, setting: CompressionSetting) -> bool:
    """Return whether the server may compress a stored version. It lacks the key of one with SSE-C."""
    mode = version.encryption and version.encryption.mode
    return mode is not EncryptionMode.CUSTOMER and setting.covers(is_encrypted=mode is not None)


class Survey(msgspec.Struct, array_like=True):
    """The position and the sums of a survey. A sample counts with the bytes that it stands for."""

    stride: int
    is_exact: bool
    """Whether `saved` comes from every record."""
    after: tuple[bytes, VersionId | None] | None = (b"", None)
    """None at the end."""
    versions: int = 0
    size: int = 0
    sampled: int = 0
    saved: int = 0
    predicted: int = 0
    unreadable: int = 0

    def scaled(self, sampled_bytes: int) -> int:
        return sampled_bytes * self.size // max(1, self.sampled)


@dataclass(frozen=True)
class Surveyor:
    """Advances surveys."""

    catalog: Catalog
    ingest: Ingest
    reader: ObjectReader
    keys: DataKeys
    clock: Clock

    async def start(self, bucket: BucketRecord, *, is_exact: bool) -> Survey:
        usage = await self.catalog.usage(bucket)
        return Survey(
            usage.size_bytes // _SAMPLES, is_exact or usage.versions <= EXACT_VERSIONS_MAX
        )

    async def advance(
        self, bucket: BucketRecord, survey: Survey, assumed: CompressionSetting
    ) -> None:
        """Work for about `STEP_S`. Data is read only for the prediction, which is for the `assumed` setting."""
        deadline = self.clock.monotonic_s() + STEP_S
        while survey.after is not None:
            page = await self.catalog.list_versions(
                bucket, prefix=b"", delimiter=b"", after=survey.after, limit=_PAGE_ROWS
            )
            for key, _, _, size, _, _, _, _, version_id, _, is_delete_marker in page.rows:
                survey.after = name = ObjectKey(key), VersionId(version_id)
                survey.versions += not is_delete_marker
                survey.size += size
                try:
                    await self._visit(bucket, survey, assumed, name, size)
                except _UNREADABLE:
                    survey.unreadable += 1
                if self.clock.monotonic_s() >= deadline:
                    return
            survey.after = page.next_marker

    async def _visit(
        self,
        bucket: BucketRecord,
        survey: Survey,
        assumed: CompressionSetting,
        name: tuple[ObjectKey, VersionId],
        size: int,
    ) -> None:
        stride, chance = max(1, survey.stride), xxhash.xxh3_64_intdigest(name[0] + name[1].encode())
        weight = max(size, stride) if chance % stride < size else 0
        if not (weight or survey.is_exact):
            return
        await asyncio.sleep(0)
        predicts = weight > 0 and assumed.is_enabled
        version = (await self.catalog.find(bucket, *name, with_data=predicts)).version
        if version is None or not version.size:
            return
        records: list[ObjectVersion | Part] = [version]
        if upload_id := version.body.upload_id:
            records = [
                *await self.catalog.list_parts(
                    bucket, version.key, upload_id, after=0, limit=PARTS_MAX
                )
            ]
        saved = sum(one.size - one.form.compressed_size for one in records)
        survey.saved += saved if survey.is_exact else saved * weight // version.size
        survey.sampled += weight
        plain = sum(one.size for one in records if one.compression is None)
        if predicts and plain and is_eligible(version, assumed):
            count = min(weight // stride, -(-plain // FRAME_BYTES), _OBJECT_SAMPLES_MAX)
            share = await self._saved_share(bucket, version, records, count)
            length = self.ingest.padded(
                round(plain * (1 - share)), plain, is_reduced=False, is_encrypted=False
            )
            survey.predicted += (plain - length) * weight // version.size

    async def _saved_share(
        self,
        bucket: BucketRecord,
        version: ObjectVersion,
        records: list[ObjectVersion | Part],
        count: int,
    ) -> float:
        """Compress `count` evenly spaced frames of the uncompressed records, and return the share that this saves."""
        step = sum(one.size for one in records if one.compression is None) / count
        key, before, after, start, at = await self.keys.of_version(version, None), 0, 0, 0, step / 2
        for record in records:
            while record.compression is None and at < record.size:
                first = int(at) // FRAME_BYTES * FRAME_BYTES
                pieces = await self.reader.open(
                    bucket, version, start + first, min(FRAME_BYTES, record.size - first), key
                )
                frame = b"".join([piece async for piece in pieces])
                before, at = before + len(frame), at + step
                after += len(
                    await asyncio.to_thread(compress_frame, frame) if is_promising(frame) else frame
                )
            start += record.size
            at -= 0 if record.compression else record.size
        return 1 - after / before
