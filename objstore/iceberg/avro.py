"""A reader of Avro files, as far as Iceberg's manifest lists and manifests need one. It blocks, so it runs in a thread."""

from __future__ import annotations

import bz2
import json
import zlib
from collections.abc import Iterator
from importlib import import_module
from typing import Any, Final

from objstore.iceberg.errors import BadRequest

__all__ = ["listed_files"]

_BLOCK_BYTES_MAX: Final = 256 * 1024 * 1024
_DELETED: Final = 2
"""The status of a manifest entry whose file has left the table."""
_SIZES: Final = {"null": 0, "boolean": 1, "float": 4, "double": 8}


def listed_files(data: bytes) -> Iterator[tuple[str, int | None]]:
    """Yield the manifests of a manifest list, or the live files of a manifest with their sizes. Raises `BadRequest`."""
    try:
        for record in _records(data):
            if "manifest_path" in record:
                yield record["manifest_path"].decode(), None
            elif record["status"] != _DELETED:
                file = record["data_file"]
                yield file["file_path"].decode(), file.get("file_size_in_bytes")
    except ImportError as error:
        raise BadRequest("Its compression needs the extra `parquet` on the server.") from error
    except (
        ValueError,
        LookupError,
        TypeError,
        AttributeError,
        RecursionError,
        OSError,
        zlib.error,
    ) as error:
        raise BadRequest(f"It is not a valid manifest: {str(error)[:200]}") from error


def _records(data: bytes) -> Iterator[Any]:
    file = _Decoder(data, {})
    if file.take(4) != b"Obj\x01":
        raise ValueError("no Avro header")
    header, marker = file.value({"type": "map", "values": "bytes"}), file.take(16)
    named: dict[str, Any] = {}
    schema = json.loads(
        header[b"avro.schema"],
        object_hook=lambda one: (
            named.setdefault(one["name"].rpartition(".")[2], one)
            if one.get("type") in ("record", "fixed", "enum")
            else one
        ),
    )
    while file.position < len(data):
        count, packed = file.long(), file.take(file.long())
        if file.take(16) != marker:
            raise ValueError("a block is damaged")
        block = _Decoder(_unpacked(header.get(b"avro.codec", b"null").decode(), packed), named)
        yield from (block.value(schema) for _ in range(count))


def _unpacked(codec: str, data: bytes) -> bytes:
    """A block is cut at the limit, so decoding a larger one fails."""
    if codec == "null":
        return data
    if codec in {"deflate", "bzip2"}:
        stream = zlib.decompressobj(-15) if codec == "deflate" else bz2.BZ2Decompressor()
        return stream.decompress(data, _BLOCK_BYTES_MAX)
    arrow = import_module("pyarrow")
    if codec == "snappy":  # It starts with its size, and Avro appends a checksum.
        size = min(_Decoder(data, {}).unsigned(), _BLOCK_BYTES_MAX)
        return bytes(arrow.decompress(data[:-4], size, codec))
    reader = arrow.CompressedInputStream(
        arrow.BufferReader(data), codec.replace("zstandard", "zstd")
    )
    return bytes(reader.read(_BLOCK_BYTES_MAX))


class _Decoder:
    """Decodes values. Strings and floats stay bytes, and the items of arrays are dropped."""

    def __init__(self, data: bytes, named: dict[str, Any]) -> None:
        self._data, self._named, self.position = data, named, 0
        self._values_left = 8 * len(data) + 64
        """Some types take no bytes, so a small file could otherwise keep the thread busy forever."""

    def take(self, size: int) -> bytes:
        if not 0 <= size <= len(self._data) - self.position:
            raise ValueError("it is truncated")
        self.position += size
        return self._data[self.position - size : self.position]

    def unsigned(self) -> int:
        number = 0
        for shift in range(0, 70, 7):
            byte = self._data[self.position]
            self.position += 1
            number |= (byte & 0x7F) << shift
            if byte < 0x80:
                break
        return number

    def long(self) -> int:
        number = self.unsigned()
        return (number >> 1) ^ -(number & 1)

    def value(self, schema: Any) -> Any:
        self._values_left -= 1
        if self._values_left < 0:
            raise ValueError("it has too many values")
        if isinstance(schema, list):
            schema = schema[self.long()]
        kind = schema if isinstance(schema, str) else schema["type"]
        if kind in {"int", "long", "enum"}:
            return self.long()
        if kind in {"string", "bytes"}:
            return self.take(self.long())
        if kind == "record":
            return {field["name"]: self.value(field["type"]) for field in schema["fields"]}
        if kind in {"array", "map"}:
            return self._items(schema)
        if kind == "fixed" or kind in _SIZES:
            return self.take(schema["size"] if kind == "fixed" else _SIZES[kind])
        return self.value(self._named[kind.rpartition(".")[2]])

    def _items(self, schema: Any) -> dict[bytes, Any]:
        found = {}
        while count := self.long():
            if count < 0:
                self.long()  # the size in bytes
            for _ in range(abs(count)):
                key = self.take(self.long()) if "values" in schema else b""
                found[key] = self.value(schema.get("values") or schema["items"])
        return found
