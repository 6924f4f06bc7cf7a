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
"""

from __future__ import annotations

from typing import Any, Generic, TypeVar, cast

import msgspec
import xxhash
from msgspec.structs import astuple

from objstore.model.errors import CorruptRecord, UnknownFormat
from objstore.model.features import gated_fields

__all__ = ["ENVELOPE_BYTES", "RecordCodec", "verified_payload"]

T = TypeVar("T")

ENVELOPE_BYTES = 9


def verified_payload(data: bytes) -> bytes:
    """Return what is in an envelope, of whichever type and version; raise `CorruptRecord` for damage."""
    if len(data) < ENVELOPE_BYTES:
        raise CorruptRecord("record is shorter than its envelope", size=len(data))
    payload = data[ENVELOPE_BYTES:]
    if xxhash.xxh3_64_digest(data[:1] + payload) != data[1:ENVELOPE_BYTES]:
        raise CorruptRecord("record does not match its checksum", size=len(data))
    return payload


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
        """Return the record in its envelope."""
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
            raise UnknownFormat("record has an unsupported format version", version=data[0])
        try:
            return self._decoder.decode(payload)
        except msgspec.DecodeError as error:
            raise CorruptRecord(f"record cannot be decoded: {error}") from error
