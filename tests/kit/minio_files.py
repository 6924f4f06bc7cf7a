"""Writes MinIO's drives as `docs/formats/minio.md` describes them, for old formats and for exact states of single drives."""

from __future__ import annotations

import hashlib
import json
import uuid
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import xxhash
from msgspec.msgpack import encode

from objstore.importer.minio.highwayhash import bitrot_hash
from tests.kit.galois import interpolate

__all__ = ["ConstructedSet", "etag", "flip", "write_file"]

_BLOCK_BYTES = 1024


def write_file(path: Path, content: bytes | dict[str, Any]) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content if isinstance(content, bytes) else json.dumps(content).encode())


def flip(path: Path, offset: int) -> None:
    content = bytearray(path.read_bytes())
    content[offset] ^= 1
    path.write_bytes(content)


def etag(*parts: bytes) -> str:
    digests = b"".join(hashlib.md5(part).digest() for part in parts)
    return digests.hex() if len(parts) == 1 else f"{hashlib.md5(digests).hexdigest()}-{len(parts)}"


class ConstructedSet:
    """A pool of one erasure set. A `name` is `BUCKET/KEY`, and `on` has the positions of the drives that get a change."""

    def __init__(self, directory: Path, k: int, m: int, *, installation: str = "one") -> None:
        self.k, self.m = k, m
        self.minor = 3
        """Of the format of `xl.meta`."""
        self.drives = [directory / f"drive{n}" for n in range(k + m)]
        self._mtime_ns = 1_700_000_000 * 10**9
        self._files: dict[Path, dict[bytes, tuple[dict[str, Any], bytes | None]]] = {}
        ids = [str(uuid.uuid4()) for _ in self.drives]
        for drive, own in zip(self.drives, ids, strict=True):
            identity = {"format": "xl", "id": installation, "xl": {"this": own, "sets": [ids]}}
            write_file(drive / ".minio.sys/format.json", identity)

    def put(
        self,
        name: str,
        *parts: bytes,
        version: int = 0,
        on: Iterable[int] | None = None,
        user: dict[str, Any] | None = None,
        system: dict[str, bytes] | None = None,
    ) -> None:
        """Write a version, or without parts a delete marker. A body below 1 KiB is inline."""
        self._mtime_ns += 10**9
        data_dir, width = uuid.uuid4(), len(self.drives)
        common = {"ID": version.to_bytes(16), "MTime": self._mtime_ns, "MetaSys": system or {}}
        sizes, numbers = list(map(len, parts)), [(n + 1) % width + 1 for n in range(width)]
        content = common | {
            "DDir": data_dir.bytes, "EcM": self.k, "EcN": self.m, "EcBSize": _BLOCK_BYTES, "EcDist": numbers,
            "PartNums": list(range(1, len(parts) + 1)), "PartSizes": sizes, "Size": sum(sizes),
        }  # fmt: skip
        is_inline = len(parts) == 1 and sizes[0] < _BLOCK_BYTES and self.minor > 0
        for position in range(width) if on is None else on:
            folder = self.drives[position] / name
            shards = [self._shard(part, numbers[position] - 1) for part in parts]
            for number, shard in enumerate([] if is_inline else shards, 1):
                write_file(folder / f"{data_dir}/part.{number}", shard)
            own = {"EcIndex": numbers[position], "MetaUsr": {"etag": etag(*parts)} | (user or {})}
            entry = {"Type": 1, "V2Obj": content | own} if parts else {"Type": 2, "DelObj": common}
            versions = self._files.setdefault(folder, {})
            versions[version.to_bytes(16)] = entry, shards[0] if is_inline else None
            self._save(folder)

    def tag(self, name: str, tags: str, on: Iterable[int]) -> None:
        """Change the tags of the null version in place."""
        for folder in (self.drives[position] / name for position in on):
            self._files[folder][bytes(16)][0]["V2Obj"]["MetaUsr"]["X-Amz-Tagging"] = tags
            self._save(folder)

    def copy_onto_itself(self, name: str) -> None:
        """Give the null version the wrong shard numbers that MinIO leaves."""
        for number, drive in enumerate(self.drives, 1):
            self._files[drive / name][bytes(16)][0]["V2Obj"]["EcIndex"] = number
            self._save(drive / name)

    def part_file(self, position: int, name: str) -> Path:
        return next((self.drives[position] / name).glob("*/part.1"))

    def _shard(self, part: bytes, index: int) -> bytes:
        stored = b""
        for start in range(0, len(part), _BLOCK_BYTES):
            block = part[start : start + _BLOCK_BYTES]
            size = -(-len(block) // self.k)
            data = [block[n * size : (n + 1) * size].ljust(size, b"\0") for n in range(self.k)]
            shard = interpolate(data, index)
            stored += bitrot_hash(shard) + shard
        return stored

    def _save(self, folder: Path) -> None:
        versions = self._files[folder]
        entries = [entry for entry, _ in reversed(versions.values())]
        body = encode({"Versions": entries})
        if self.minor == 0:
            write_file(folder / "xl.meta", b"XL2 1   " + body)
            return
        if self.minor == 3:
            pairs = (encode(b"header") + encode(encode(entry)) for entry in entries)
            body = b"\3\3" + encode(len(entries)) + b"".join(pairs)
        inline = {
            str(uuid.UUID(bytes=version)) if any(version) else "null": shard
            for version, (_, shard) in versions.items()
            if shard is not None
        }
        checksum = b"\xce" + xxhash.xxh64_digest(body)[4:] if self.minor > 1 else b""
        head = b"XL2 \1\0%c\0" % self.minor
        write_file(folder / "xl.meta", head + encode(body) + checksum + b"\1" + encode(inline))
