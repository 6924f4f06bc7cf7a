"""The parser of `xl.meta`, the file in which one drive describes all versions of a key. Pure."""

from __future__ import annotations

from contextlib import suppress
from typing import Annotated, Any, Final, Generic, Protocol, TypeVar

import msgspec
import xxhash

from objstore.importer.records import DamageError, ItemError
from objstore.model.limits import MIB

__all__ = ["LEGACY", "START_MINIO", "Entry", "XlMeta", "inline_offsets", "parse"]

START_MINIO: Final = "start MinIO on the drives, and import it from MinIO's URL"
LEGACY: Final = f"it has the format of MinIO releases before July 2020; {START_MINIO}"

_METADATA_BYTES_MAX: Final = 256 * MIB
_VERSIONS_MAX: Final = 500_000
_LENGTH_BYTES: Final = {
    0xC4: 1, 0xC5: 2, 0xC6: 4, 0xCC: 1, 0xCD: 2, 0xCE: 4, 0xD0: 1, 0xD1: 2, 0xD2: 4,
    0xD9: 1, 0xDA: 2, 0xDB: 4, 0xDE: 2, 0xDF: 4,
}  # fmt: skip
"""For the MessagePack types bin, uint, int, str and map."""

_Text = TypeVar("_Text", str, msgspec.Raw)
_Id = Annotated[bytes, msgspec.Meta(min_length=16, max_length=16)]
_Count = Annotated[int, msgspec.Meta(ge=0, le=16)]
_Numbers = Annotated[tuple[int, ...], msgspec.Meta(max_length=10_000)]
_NAMES: Final = {
    "id": "ID", "mtime_ns": "MTime", "system": "MetaSys", "user": "MetaUsr", "data_dir": "DDir", "k": "EcM", "m": "EcN",
    "block_bytes": "EcBSize", "index": "EcIndex", "distribution": "EcDist", "part_numbers": "PartNums",
    "stored_sizes": "PartSizes", "actual_sizes": "PartASizes", "stored_size": "Size", "content": "V2Obj", "marker": "DelObj",
    "legacy": "V1Obj",
}  # fmt: skip


class Sliceable(Protocol):
    """Bytes, or a file that is read on demand."""

    def __getitem__(self, part: slice, /) -> bytes: ...


class Entry(msgspec.Struct, Generic[_Text], rename=_NAMES, gc=False):
    """One version on one drive. A delete marker has `k` = 0."""

    id: _Id
    mtime_ns: int
    system: dict[str, bytes | None] | None = None
    user: dict[str, _Text] | None = None
    data_dir: _Id = bytes(16)
    k: _Count = 0
    m: _Count = 0
    block_bytes: Annotated[int, msgspec.Meta(ge=1024, le=16 * MIB)] = MIB
    index: _Count = 0
    """The number of this drive's shard, from 1. It can be wrong after an object was copied onto itself."""
    distribution: Annotated[tuple[_Count, ...], msgspec.Meta(max_length=16)] = ()
    """The shard number of each drive of the set."""
    part_numbers: _Numbers = ()
    stored_sizes: _Numbers = ()
    actual_sizes: _Numbers | None = None
    stored_size: int = 0


class _Version(msgspec.Struct, Generic[_Text], rename=_NAMES, gc=False):
    content: Entry[_Text] | None = None
    marker: Entry[_Text] | None = None
    legacy: dict[str, msgspec.Raw] | None = None


class _Versions(msgspec.Struct, rename="pascal"):
    versions: list[msgspec.Raw]


class XlMeta(msgspec.Struct):
    """The versions in a file, and the offset of its inline data."""

    entries: list[Entry[str]]
    inline_at: int


_decode_array: Final = msgspec.msgpack.Decoder(list[bytes]).decode
_decode_version: Final = msgspec.msgpack.Decoder(_Version[str]).decode


def parse(file: Sliceable) -> XlMeta:
    """Raises `DamageError`, or `ItemError` for an unknown format. It does not read inline data."""
    try:
        versions, end = _split(file)
        return XlMeta(list(map(_entry, versions)), end)
    except (ValueError, IndexError, RecursionError, msgspec.DecodeError) as error:
        raise DamageError(f"its xl.meta is damaged ({str(error)[:100]})") from error


def _split(file: Sliceable) -> tuple[list[bytes] | list[msgspec.Raw], int]:
    """Return the encoded versions, and the offset of the inline data."""
    head = file[0:8]
    if head in (b"XL2 1   ", b"XL2 \1\0\0\0"):
        body = file[8:_METADATA_BYTES_MAX]
        return msgspec.msgpack.decode(body, type=_Versions).versions, 8 + len(body)
    if head[:4] != b"XL2 " or len(head) < 8:
        raise ValueError("no signature")
    if head[4:] not in (b"\1\0\1\0", b"\1\0\2\0", b"\1\0\3\0"):
        raise ItemError(f"its xl.meta is damaged, or has an unknown version; {START_MINIO}")
    size, start = _number(file, 8)
    if size > _METADATA_BYTES_MAX:
        raise ValueError("more than 256 MiB of metadata")
    body, end = file[start : start + size], start + size
    if head[6] >= 2:
        checksum, end = _number(file, end)
        if checksum != xxhash.xxh64_intdigest(body) & 0xFFFFFFFF:
            raise ValueError("wrong checksum")
    if head[6] < 3:
        return msgspec.msgpack.decode(body, type=_Versions).versions, end
    count, start = _number(body, 2)
    if body[1] > 3 or count > _VERSIONS_MAX:
        raise ItemError(f"its xl.meta has an unknown version or too many entries; {START_MINIO}")
    array = b"\xdd" + (2 * count).to_bytes(4) + body[start:]
    return _decode_array(array)[1::2], end


def _entry(data: bytes | msgspec.Raw) -> Entry[str]:
    try:
        version = _decode_version(data)
    except msgspec.ValidationError:
        raise
    except (UnicodeDecodeError, msgspec.DecodeError):  # The class depends on msgspec's release.
        # MinIO stores a header as it was sent, even if it is not UTF-8. Only this version fails.
        raw = msgspec.msgpack.decode(data, type=_Version[msgspec.Raw]).content
        if raw is None:
            raise
        user = {name: _text(bytes(value)) for name, value in (raw.user or {}).items()}
        fields: dict[str, Any] = msgspec.structs.asdict(raw)
        fields["user"] = user
        version = _Version(Entry(**fields))
    if version.legacy is not None:
        raise ItemError(LEGACY)
    entry = version.content or version.marker
    if entry is None or (entry.k == 0) != (version.content is None):
        raise ValueError("a version is neither an object nor a delete marker")
    sizes = entry.stored_sizes
    if not len(entry.part_numbers) == len(sizes) == len(entry.actual_sizes or sizes):
        raise ValueError("inconsistent parts")
    return entry


def _text(encoded: bytes) -> str:
    return encoded[_number(encoded, 0)[1] :].decode(errors="surrogateescape")


def inline_offsets(file: Sliceable, meta: XlMeta) -> dict[bytes, int]:
    """Return the offsets of the inline shards by name. This section has no checksum, and damage makes shards missing."""
    offsets = {}
    with suppress(IndexError):
        count, at = _number(file, meta.inline_at + 1)
        for _ in range(
            min(count, len(meta.entries) + 1000)
        ):  # Shards of deleted versions can remain.
            length, at = _number(file, at)
            name = file[at : at + min(length, 36)]
            size, at = _number(file, at + length)
            offsets[name] = at
            at += size
    return offsets


def _number(file: Sliceable, at: int) -> tuple[int, int]:
    """Return the integer or length with which a MessagePack value starts, and the offset after it."""
    head = file[at : at + 5]
    if width := _LENGTH_BYTES.get(head[0]):
        return int.from_bytes(head[1 : 1 + width]), at + 1 + width
    return head[0] if head[0] < 0x80 else head[0] & 0x1F, at + 1
