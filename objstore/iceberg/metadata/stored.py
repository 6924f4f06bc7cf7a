"""From the bytes of a metadata file to the JSON of a response."""

from __future__ import annotations

import zlib

import msgspec
from msgspec import Struct

from objstore.iceberg.errors import BadRequest
from objstore.iceberg.metadata.commits import METADATA_BYTES_MAX
from objstore.iceberg.metadata.history import put_in_order
from objstore.iceberg.metadata.shapes import Long

__all__ = ["decompressed", "served"]


class _Entry(Struct, rename="kebab", gc=False):
    timestamp_ms: Long


class _Outline(Struct, rename="kebab", omit_defaults=True):
    location: str
    last_updated_ms: Long = 0
    snapshot_log: list[_Entry] | None = None
    metadata_log: list[_Entry] | None = None


def decompressed(data: bytes) -> bytes:
    """Return the JSON of a metadata file, which other catalogs may have compressed with gzip."""
    if not data.startswith(b"\x1f\x8b"):
        return data
    stream = zlib.decompressobj(wbits=31)
    try:
        text = stream.decompress(data, METADATA_BYTES_MAX)
    except zlib.error as error:
        raise BadRequest(f"The metadata file is not valid gzip: {error}") from error
    if not stream.eof:
        raise BadRequest(f"The metadata file is truncated or exceeds {METADATA_BYTES_MAX:,} bytes.")
    return text


def served(data: bytes, uri: str) -> bytes:
    """Check that a file is one JSON object, because a client can overwrite it.

    Version 0.2.0 stored the times of clients with wrong clocks. They are put in order here, so that Java can load such a table.
    """
    data = decompressed(data)
    try:
        outline = msgspec.to_builtins(msgspec.json.decode(data, type=_Outline))
        if "last-updated-ms" not in outline or not put_in_order(outline):
            return data
        table = {name: one for name, one in msgspec.json.decode(data).items() if one is not None}
        put_in_order(table)
        return msgspec.json.encode(table)
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise BadRequest(f"{uri} is not Iceberg metadata: {error}") from error
