"""The versioned, checksummed envelope of every record that is stored or sent.

    offset  bytes  content
    0       1      format version of the payload
    1       8      xxh3-64 of version byte and payload, big endian
    9       n      payload: MessagePack of the record, fields in order (array-like)

Fields are only ever appended, with a default, and belong to a feature (`objstore.model.features`). A record that sets none of
them is written without them, byte for byte as older releases write it, because replicas compare these bytes. Otherwise the
format version is the highest feature level that the record uses, so older releases reject it instead of dropping a field.

A change that appending cannot express needs a decoder for the old format. Tests decode a stored sample of every version
from `tests/samples`.

Format version 0 is a *sealed* record: its payload is a damaged record of which no replica has an intact copy. It passes the
checksum, so it can be copied, but it never decodes (`objstore.metadata.state_machine.removal`).
"""

from __future__ import annotations

from typing import Any, Generic, TypeVar, cast

import msgspec
import xxhash
from msgspec.structs import astuple

from objstore.model.errors import CorruptRecord, UnknownFormat
from objstore.model.features import gated_fields

__all__ = [
    "ENVELOPE_BYTES",
    "RecordCodec",
    "is_seal_error",
    "is_sealed",
    "seal",
    "verified_payload",
]

T = TypeVar("T")

ENVELOPE_BYTES = 9
_SEALED = b"\x00"


def verified_payload(data: bytes) -> bytes:
    """Return what is in an envelope, of whichever type and version; raise `CorruptRecord` for damage."""
    if len(data) < ENVELOPE_BYTES:
        raise CorruptRecord("record is shorter than its envelope", size=len(data))
    payload = data[ENVELOPE_BYTES:]
    if xxhash.xxh3_64_digest(data[:1] + payload) != data[1:ENVELOPE_BYTES]:
        raise CorruptRecord("record does not match its checksum", size=len(data))
    return payload


def seal(damaged: bytes) -> bytes:
    """Return a sealed record that preserves the damaged bytes."""
    return b"".join((_SEALED, xxhash.xxh3_64_digest(_SEALED + damaged), damaged))


def is_sealed(data: bytes) -> bool:
    return data[:1] == _SEALED and data == seal(data[ENVELOPE_BYTES:])


def is_seal_error(error: Exception) -> bool:
    """Return whether `RecordCodec.decode` raised this error for a sealed record."""
    return isinstance(error, CorruptRecord) and "is_sealed" in error.detail


class RecordCodec(Generic[T]):
    """Encodes and decodes one type of record. `version` is its format without any feature's fields."""

    def __init__(self, kind: type[T], *, version: int) -> None:
        self._prefix = bytes([version])
        self._encoder = msgspec.msgpack.Encoder()
        self._decoder = msgspec.msgpack.Decoder(kind)
        is_struct = hasattr(kind, "__struct_fields__")
        self._gated = gated_fields(cast("type[msgspec.Struct]", kind))[::-1] if is_struct else ()
        self._unused = tuple(field.default for field in self._gated[::-1])
        self._versions = {version, *(field.feature.level for field in self._gated)}

    def encode(self, record: T) -> bytes:
        prefix, value = self._trimmed(record) if self._gated else (self._prefix, record)
        payload = self._encoder.encode(value)
        return b"".join((prefix, xxhash.xxh3_64_digest(prefix + payload), payload))

    def _trimmed(self, record: Any) -> tuple[bytes, object]:
        """Return the version byte, and the record's values up to the last gated field that is set."""
        values = astuple(record)
        end = len(values)
        base = end - len(self._unused)
        if values[base:] == self._unused:
            return self._prefix, values[:base]
        for field in self._gated:
            if values[end - 1] != field.default:
                break
            end -= 1
        return bytes([field.feature.level]), values[:end]

    def decode(self, data: bytes) -> T:
        """Return the record; raise `CorruptRecord` for damage, `UnknownFormat` for a newer version."""
        payload = verified_payload(data)
        if data[0] not in self._versions:
            if data[:1] == _SEALED:
                raise CorruptRecord("the record is damaged in every replica", is_sealed=1)
            raise UnknownFormat("record has an unsupported format version", version=data[0])
        try:
            return self._decoder.decode(payload)
        except msgspec.DecodeError as error:
            raise CorruptRecord(f"record cannot be decoded: {error}") from error

    def decode_unverified(self, data: bytes) -> T | None:
        """Return what a damaged record appears to say, or None. Any of its values can be wrong."""
        try:
            return self._decoder.decode(data[ENVELOPE_BYTES:])
        except (msgspec.DecodeError, ValueError):
            return None
