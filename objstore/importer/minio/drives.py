"""Identification of MinIO's drives: their installation, and their places in its pools and erasure sets."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path
from typing import Annotated, Final

import msgspec

from objstore.config.volumes import MINIO_NAME
from objstore.importer.minio import xlmeta
from objstore.importer.minio.files import in_system_entry, load, read_small, walk
from objstore.importer.records import ItemError
from objstore.model.startup import StartupError

__all__ = ["Drive", "Topology", "identify", "is_drive", "parse_format"]

_SAMPLED_FILES: Final = 1000
_DriveIds = Annotated[tuple[str, ...], msgspec.Meta(min_length=1, max_length=16)]


class _Erasure(msgspec.Struct):
    this: str
    sets: tuple[_DriveIds, ...]


class Format(msgspec.Struct):
    """A drive's `format.json`. `xl` is None in the plain-file layout."""

    format: str
    id: str = ""
    xl: _Erasure | None = None


@dataclass(slots=True, eq=False)
class Drive:
    """One drive, and the damage that reads have found on it."""

    path: Path
    position: int
    """Its place in its erasure set."""
    root: bytes = field(init=False)
    is_healing: bool = field(init=False, default=False)
    """MinIO had not finished filling it, so the absence of a file means nothing."""
    faults: int = 0
    first_fault: bytes = b""

    def __post_init__(self) -> None:
        self.root = bytes(self.path) + b"/"
        with suppress(OSError):
            tracker = read_small(bytes(self.path / MINIO_NAME / "buckets/.healing.bin"))
            self.is_healing = tracker is not None and b"Finished\xc3" not in tracker


@dataclass(slots=True)
class Topology:
    """The given drives of one installation."""

    id: str
    plain: Path | None = None
    sets: dict[tuple[str, ...], list[Drive]] = field(default_factory=dict)
    """By the IDs of all drives of the set."""
    pools: int = 1
    warnings: list[str] = field(default_factory=list)
    is_inferred: bool = False
    """No drive has a `format.json`, so they are taken as one set."""


def parse_format(data: bytes) -> Format:
    """Raises `ItemError`."""
    try:
        found = msgspec.json.decode(data, type=Format)
    except (msgspec.DecodeError, ValueError, RecursionError) as error:
        raise ItemError(f"its format.json is damaged ({str(error)[:100]})") from error
    is_member = found.xl is not None and any(found.xl.this in ids for ids in found.xl.sets)
    if not (is_member if found.format in ("xl", "xl-single") else found.format == "fs"):
        raise ItemError("its format.json is damaged, or has an unknown format")
    return found


def is_drive(path: Path) -> bool:
    return os.path.lexists(path / MINIO_NAME) or _inferred_format(path) is not None


def identify(paths: Sequence[Path]) -> Topology:
    """Raises `StartupError` unless the directories are drives of one installation. Some may be lost."""
    formats, causes = dict[Path, Format](), list[str]()
    for path in paths:
        try:
            formats[path] = _read_format(path)
        except ItemError as error:
            causes.append(f"{path} is not used: {error}")
    is_inferred = not formats
    formats = formats or {path: one for path in paths if (one := _inferred_format(path))}
    if not formats:
        raise StartupError(*causes, next_step="name the directories that MinIO's command line had")
    first, reference = next(iter(formats.items()))
    for path, found in formats.items():
        if path != first and (found.id != reference.id or not (found.xl and reference.xl)):
            raise StartupError(
                f"{first} and {path} belong to different MinIO installations",
                next_step="import each installation separately; leave out a drive whose format.json is damaged",
            )
    topology = Topology(reference.id, warnings=[] if is_inferred else causes)
    topology.plain, topology.is_inferred = None if reference.xl else first, is_inferred
    _place(topology, {path: found.xl for path, found in formats.items() if found.xl})
    return topology


def _read_format(path: Path) -> Format:
    try:
        data = read_small(bytes(path / MINIO_NAME / "format.json"))
    except PermissionError as error:
        raise StartupError(
            f"{path} cannot be read: {error.strerror}", next_step="run as MinIO's user or as root"
        ) from error
    except OSError as error:
        raise ItemError(f"it cannot be read ({error.strerror})") from error
    if data is None:
        raise ItemError(
            f"it has no {MINIO_NAME}/format.json" if path.is_dir() else "it does not exist"
        )
    return parse_format(data)


def _place(topology: Topology, formats: dict[Path, _Erasure]) -> None:
    """The file has no checksum, so each drive is placed by the most common description of a pool that contains it."""
    described = [one.sets for one in formats.values()]
    pools = sorted(set(described), key=lambda pool: (-described.count(pool), pool))
    owners, used = dict[str, Path](), set[object]()
    for path, own in formats.items():
        if (other := owners.setdefault(own.this, path)) != path:
            raise StartupError(
                f"{other} and {path} are the same MinIO drive, or copies of it",
                next_step="name only the newer one",
            )
        pool, ids = next((pool, ids) for pool in pools for ids in pool if own.this in ids)
        used.add(pool)
        for one in pool:
            topology.sets.setdefault(one, [])
        topology.sets[ids].append(Drive(path, ids.index(own.this)))
    topology.pools = len(used)


def _inferred_format(path: Path) -> Format | None:
    """Most objects show the size of the erasure set, and the drive's position in it."""
    root, places = bytes(path) + b"/", Counter[tuple[int, int]]()
    if any(os.path.lexists(parent / MINIO_NAME) for parent in path.parents):
        return None
    for name, _ in islice(walk([root], b""), _SAMPLED_FILES):
        top, rest = name.partition(b"/")[::2]
        if in_system_entry(top):
            continue
        if os.path.lexists(root + top + b"/" + MINIO_NAME.encode()) or rest == b"xl.meta":
            return None  # It is the parent of a drive, or a bucket.
        if rest.endswith(b"/xl.meta"):
            with suppress(OSError, ItemError, ValueError, IndexError):
                entry = xlmeta.parse(load(root + name)).entries[-1]
                places[len(entry.distribution), entry.distribution.index(entry.index)] += 1
    if not places:
        return None
    size, position = places.most_common(1)[0][0]
    return Format("xl", f"{size} drives", _Erasure(str(position), (tuple(map(str, range(size))),)))
