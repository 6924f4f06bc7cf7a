"""A stored version as MinIO would serve it: its listing entry, its headers, and its decrypted and decompressed body.

A body is verified by its authentication tags if it is encrypted, by the checksums of its blocks if it is compressed, by its ETag
if that is an MD5 digest, or else by bitrot hashes. In old releases, the ETag of a compressed body is that of the stored bytes.
"""

from __future__ import annotations

import base64
import hashlib
import re
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from typing import Final
from urllib.parse import parse_qsl

from objstore.compression.frames import compress_frame
from objstore.importer.listing import etag_of, lock_of, tags_of
from objstore.importer.minio import s2
from objstore.importer.minio.encryption import ObjectKey, plain_size, unseal
from objstore.importer.minio.layout import INTERNAL, Record
from objstore.importer.minio.xlmeta import START_MINIO
from objstore.importer.options import Secrets
from objstore.importer.records import DAMAGED, VERIFIED, DamageError, ItemError, Version
from objstore.model.limits import GIB, PART_BYTES_MIN
from objstore.model.stored_form import CompressionSetting

__all__ = ["StoredObject", "checksum_headers"]

_SSE: Final = "x-amz-server-side-encryption"
_SAMPLE_BYTES: Final = 256 * 1024
_CODECS: Final = (b"", b"klauspost/compress/s2", b"golang/snappy/LZ77")
_CHECKSUMS: Final = {2: ("sha256", 32), 4: ("sha1", 20), 8: ("crc32", 4), 16: ("crc32c", 4), 256: ("crc64nvme", 8)}  # fmt: skip
_TRAILING, _MULTIPART, _HAS_PARTS, _FULL_OBJECT = 1, 64, 128, 512
_MAY_BE_RANDOM: Final = re.compile(r".{12}4...[89ab].{15}|.*-1")
"""With `--no-compat`, MinIO uses a UUID as the ETag. Older releases used a random value and `-1`."""


class StoredObject:
    """One version. The constructor and all methods raise `ItemError`, and the methods block."""

    def __init__(self, bucket: str, key: bytes, record: Record, secrets: Secrets) -> None:
        self._record, user, system = record, record.user, record.system
        self._key: ObjectKey | None = unseal(secrets, bucket, key, system) if record.data else None
        self._codec = system.get(f"{INTERNAL}compression", b"")
        if self._codec not in _CODECS:
            raise ItemError(f"it is compressed with an unknown algorithm; {START_MINIO}")
        is_restored = 'ongoing-request="false"' in user.get("x-amz-restore", "")
        if system.get(f"{INTERNAL}transition-status") == b"complete" and not is_restored:
            tier = system.get(f"{INTERNAL}transition-tier", b"").decode(errors="replace")
            raise ItemError(f"its data is in the remote tier {tier}; {START_MINIO}")
        try:
            self.part_sizes = self._part_sizes()
            self.version = self._version(key)
        except (ValueError, OverflowError) as error:
            raise ItemError(f"its metadata is invalid ({error}); {START_MINIO}") from error
        self._has_digest: bool | None = None
        self._position, self._held, self._rest = -1, b"", iter([b""])

    @property
    def is_sse_kms(self) -> bool:
        return self._key is not None and self._key.is_sse_kms

    @property
    def keeps_parts(self) -> bool:
        """Whether its parts have sizes that S3 permits."""
        sizes = self.part_sizes
        return max(sizes) <= 5 * GIB and all(one >= PART_BYTES_MIN for one in sizes[:-1])

    def stored_size(self, setting: CompressionSetting) -> int:
        """Estimate the size at the destination: from what MinIO has achieved, or else from the body's start."""
        size = self.version.size
        if not (size and setting.covers(is_encrypted=self._key is not None)):
            return size
        if self._codec:
            return min(size, sum(part.stored_size for part in self._record.parts))
        with suppress(ItemError):
            self.choose_proof(doubts_etag=False)
            if sample := next(self.read_part(0), b"")[:_SAMPLE_BYTES]:
                return size * len(compress_frame(sample)) // len(sample)
        return size

    def choose_proof(self, *, doubts_etag: bool) -> None:
        """Decide whether the ETag is a digest. If it might be random, this reads the body once."""
        if self._has_digest is not None:
            return
        etag, parts, data = self.version.etag, self._record.parts, self._record.data
        numbered = sum(part.number > 0 for part in parts)
        fits = etag.endswith(f"-{numbered}") if "-" in etag else len(parts) == 1
        self._has_digest = fits and bool(etag) and not (self._key or self._codec)
        if self._has_digest and (
            doubts_etag or (data and data.has_hashes and _MAY_BE_RANDOM.fullmatch(etag))
        ):
            try:
                self.verify()
            except DamageError:
                self._has_digest = False

    def headers(self, *, has_lock: bool) -> dict[str, str]:
        """Without `VERIFIED` among them, the caller of `read_part` must check the ETag."""
        omitted = (_SSE,) if has_lock else (_SSE, "x-amz-object-lock-")
        user = self._record.user
        headers = {name: user[name] for name in user if not name.startswith(omitted)}
        if mode := headers.get("x-amz-object-lock-mode"):
            headers["x-amz-object-lock-mode"] = mode.upper()
        if self._key:
            headers[_SSE] = "AES256"
        if stored := self._record.system.get(f"{INTERNAL}crc"):
            headers |= checksum_headers(self._key.checksum(stored) if self._key else stored)
        if not (self._has_digest and self.keeps_parts):
            headers[VERIFIED] = "true"
        return headers

    def read_part(self, index: int) -> Iterator[bytes]:
        data, part, left = self._record.data, self._record.parts[index], self.part_sizes[index]
        if data is None or not part.stored_size + left:
            return
        chunks = data.read(part, checks_hashes=not (self._has_digest or self._key or self._codec))
        if self._key:
            chunks = self._key.decrypt(chunks, part.number)
        for chunk in s2.decompress(chunks) if self._codec else chunks:
            left -= len(chunk)
            if left < 0:
                break
            yield chunk
        if left:
            raise DamageError("its data does not have the recorded size; restore it from a backup")

    def read_verified(self) -> Iterator[bytes]:
        """Yield the body. The iterator ends without an error only if the body is intact."""
        digests = []
        for index in range(len(self.part_sizes)):
            digest = hashlib.md5(usedforsecurity=False)
            for chunk in self.read_part(index):
                if self._has_digest:
                    digest.update(chunk)
                yield chunk
            digests.append(digest.digest())
        joined = b"".join(digests)
        multipart = f"{hashlib.md5(joined, usedforsecurity=False).hexdigest()}-{len(digests)}"
        if self._has_digest and self.version.etag not in (joined.hex(), multipart):
            raise DamageError(DAMAGED)

    def verify(self) -> None:
        deque(self.read_verified(), maxlen=0)

    def read_range(self, start: int, size: int) -> Iterator[bytes]:
        """Continue after the previous range, or else decode from the beginning. The last range verifies the whole body."""
        position, held, rest, end = self._position, self._held, self._rest, start + size
        if position != start:
            position, held, rest = 0, b"", self.read_verified()
        self._position = -1
        while position < end:
            held = held or next(rest)
            chunk, held = held[: end - position], held[end - position :]
            yield chunk[max(start - position, 0) :]
            position += len(chunk)
        if end == self.version.size:
            deque(rest, maxlen=0)
        self._position, self._held, self._rest = position, held, rest

    def _part_sizes(self) -> list[int]:
        parts, total = self._record.parts, self._record.system.get(f"{INTERNAL}actual-size")
        if not self._codec:
            sizes = [plain_size(one.stored_size) if self._key else one.stored_size for one in parts]
        else:
            sizes = (
                [int(total)] if total and len(parts) == 1 else [one.actual_size for one in parts]
            )
        if not all(0 <= size < 2**48 for size in sizes):
            raise ValueError("impossible size")
        return sizes

    def _version(self, key: bytes) -> Version:
        record, name = self._record, self._record.version_id
        if record.data is None:
            return Version(key, name, record.mtime_ns // 10**6, is_marker=True, source_id=name)
        etag, tags = record.user.get("etag", ""), record.user.get("x-amz-tagging", "")
        return Version(
            key,
            name,
            record.mtime_ns // 10**6,
            sum(self.part_sizes),
            etag and etag_of(self._key.etag(etag) if self._key else etag),
            source_id=name,
            tags=tags and tags_of(parse_qsl(tags, keep_blank_values=True)),
            lock=lock_of(record.user),
        )


def checksum_headers(data: bytes) -> dict[str, str]:
    """Return the header for a stored checksum, or nothing if the field is not a checksum."""
    flags, data = _varint(data)
    kind = flags & ~(_TRAILING | _MULTIPART | _HAS_PARTS | _FULL_OBJECT)
    name, size = _CHECKSUMS.get(kind, ("", 0))
    if not 0 < size <= len(data):
        return {}
    value = base64.b64encode(data[:size]).decode()
    if flags & _MULTIPART and not flags & _FULL_OBJECT and name != "crc64nvme":
        value += f"-{_varint(data[size:])[0]}"
    return {f"x-amz-checksum-{name}": value}


def _varint(data: bytes) -> tuple[int, bytes]:
    """Split off a number of one or two bytes."""
    low, high = data[:2].ljust(2, b"\0")
    return (low, data[1:]) if low < 0x80 else (low & 0x7F | high << 7, data[2:])
