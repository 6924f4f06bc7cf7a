"""Manifest lists and manifests with only the fields that name files."""

from __future__ import annotations

import json
import zlib
from typing import Any

_MARKER = b"0123456789abcdef"


def manifest_list(*uris: str) -> bytes:
    schema = _record("manifest_file", manifest_path="string")
    return avro_file(schema, len(uris), b"".join(_sized(uri.encode()) for uri in uris))


def manifest(*uris: str, deleted: tuple[str, ...] = ()) -> bytes:
    """Each file is listed with a size of 4 bytes."""
    file = _record("r2", file_path="string", file_size_in_bytes="long")
    schema = _record("manifest_entry", status="int", data_file=file)
    rows = [
        long(2 if uri in deleted else 1) + _sized(uri.encode()) + long(4) for uri in uris + deleted
    ]
    return avro_file(schema, len(rows), b"".join(rows))


def avro_file(schema: Any, count: int, block: bytes) -> bytes:
    header = (b"avro.schema", json.dumps(schema).encode(), b"avro.codec", b"deflate")
    head = b"Obj\x01" + long(2) + b"".join(map(_sized, header)) + long(0) + _MARKER
    return head + long(count) + _sized(zlib.compress(block, wbits=-15)) + _MARKER


def long(number: int) -> bytes:
    rest, found = number << 1, b""
    while rest > 0x7F:
        rest, found = rest >> 7, found + bytes([rest & 0x7F | 0x80])
    return found + bytes([rest])


def _sized(data: bytes) -> bytes:
    return long(len(data)) + data


def _record(name: str, **types: Any) -> dict[str, Any]:
    fields = [{"name": field, "type": kind} for field, kind in types.items()]
    return {"type": "record", "name": name, "fields": fields}
