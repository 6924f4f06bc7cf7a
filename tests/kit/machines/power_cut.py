"""Power failure model: the states that directories can be left in, computed from a recording of a process's changes.

    disk = Disk(base)                       # the state before the recording
    for event in read_events(record):
        disk.apply(event)
        image = disk.draw_image(rng)        # one of the states that a failure at this moment could leave
        image.write(target)                 # unless one with the same `digest` was already checked

A file sync guarantees the bytes that the file had when the sync began, and a directory sync guarantees its entries. Any other 4
KiB page, length change or directory entry may or may not have reached the drive, regardless of later writes. The entry changes of
one system call are atomic, and changes to one name keep their order. Real filesystems guarantee more.
"""

from __future__ import annotations

import os
import random
import re
import struct
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

import xxhash

__all__ = ["Disk", "Event", "Image", "lasting_points", "read_events"]

HEAD = struct.Struct("<7q")
PAGE_BYTES = 4096
_NUMBERS = re.compile(r"\b[0-9a-f-]{2,}\b")
KEEP_SIZE, PUNCH_HOLE = 1, 2  # fallocate(2)
UNNAMED = os.O_TMPFILE & ~os.O_DIRECTORY
CHANCES = (0.0, 0.2, 0.5, 0.8, 1.0)
"""How much of what was not synced reached the drive."""
NO_FILE = "-shm"
"""Ends the names of what is shared memory, and made anew at each start."""


class Event(NamedTuple):
    """One call."""

    kind: str
    inode: int
    id: int
    offset: int
    size: int
    path: str
    data: bytes
    end: int
    """Where the record ends in its file: what is told when the file is this long is known before all later events."""


class Change(NamedTuple):
    """What one call did to the bytes of a file."""

    number: int
    offset: int
    data: bytes | None
    size: int
    """With bytes: how many; without: the length that the file has from now on."""


@dataclass(frozen=True)
class Content:
    """What a file holds. Zeros at its end are only counted: there may be a lot of them."""

    data: bytes = b""
    size: int = 0

    @classmethod
    def of(cls, data: bytes) -> Content:
        return cls(data.rstrip(b"\0") if data.endswith(b"\0") else data, len(data))

    @cached_property
    def digest(self) -> bytes:
        return xxhash.xxh3_128_digest(self.data) + self.size.to_bytes(8, "big")

    def after(self, changes: Iterable[Change]) -> Content:
        """Return what it is after some changes."""
        data, size = bytearray(self.data), self.size
        for _, offset, written, length in changes:
            if written is None:
                del data[length:]
                size = length
            else:
                data.extend(bytes(max(0, offset - len(data))))
                data[offset : offset + length] = written
                size = max(size, offset + length)
        return Content(Content.of(bytes(data)).data, size)


@dataclass(slots=True)
class File:
    """Bytes that are safe, and what was done to them since."""

    content: Content = field(default_factory=Content)
    pending: list[Change] = field(default_factory=list)

    @property
    def newest(self) -> Content:
        """What processes see."""
        return self.content.after(self.pending)

    def draw(self, chance: float, rng: random.Random) -> Content:
        """Return what may be on the drive."""
        if not self.pending or not chance:
            return self.content
        parts = (part for change in self.pending for part in _pages(change))
        return self.content.after(part for part in parts if rng.random() < chance)


@dataclass(slots=True, eq=False)
class Folder:
    """Names as a process sees them, and those that are safe."""

    names: dict[str, File | Folder] = field(default_factory=dict)
    safe: dict[str, File | Folder] = field(default_factory=dict)


class Naming(NamedTuple):
    """What one call did to names."""

    number: int
    changes: tuple[tuple[Folder, str, File | Folder | None], ...]

    def touches(self, keys: set[tuple[int, str]]) -> bool:
        return any((id(folder), name) in keys for folder, name, _ in self.changes)

    @property
    def keys(self) -> set[tuple[int, str]]:
        return {(id(folder), name) for folder, name, _ in self.changes}


def read_events(record: Path) -> Iterator[Event]:
    """Yield all calls of a recording."""
    with record.open("rb") as file:
        while head := file.read(HEAD.size):
            kind, inode, number, offset, size, path_size, data_size = HEAD.unpack(head)
            path = os.fsdecode(file.read(path_size))
            data = file.read(data_size)
            yield Event(chr(kind), inode, number, offset, size, path, data, file.tell())


def lasting_points(events: Iterable[Event]) -> dict[tuple[str, str], list[int]]:
    """Return where something becomes durable or goes, by what is done to which kind of file: numbers of events."""
    points: dict[tuple[str, str], list[int]] = {}
    synced: dict[int, str] = {}
    for number, event in enumerate(events):
        if event.kind == "b":
            synced[event.id] = event.path
        elif event.kind in "elur":
            path = Path(synced.get(event.id, "") if event.kind == "e" else event.path)
            file = _NUMBERS.sub("#", "/".join(path.parts[-2:]))
            points.setdefault((_CALLS[event.kind], file), []).append(number)
    return points


@dataclass(frozen=True)
class Image:
    """What is below a directory, by paths in it; folders stand before what they hold."""

    folders: list[str]
    files: dict[str, Content]

    @cached_property
    def digest(self) -> bytes:
        """The same for images that are the same."""
        digest = xxhash.xxh3_128("\n".join(sorted(self.folders)).encode())
        for path, content in sorted(self.files.items()):
            digest.update(f"\n{path}\0".encode() + content.digest)
        return digest.digest()

    def write(self, target: Path) -> None:
        """Write it to a directory that is not there yet."""
        target.mkdir(mode=0o700)
        for path in self.folders:
            os.mkdir(f"{target}/{path}", mode=0o700)
        for path, content in self.files.items():
            with open(f"{target}/{path}", "wb", opener=_open_private) as file:
                file.write(content.data)
                file.truncate(content.size)


class Disk:
    """Everything below a directory."""

    def __init__(self, base: Path) -> None:
        """Begin with what is there, all of it safe."""
        self._base = str(base)
        self._nodes: dict[int, File | Folder] = {}
        self.root = self._read(base)
        self._namings: list[Naming] = []
        self._syncs: dict[int, tuple[int, File | Folder]] = {}
        self._number = 0

    def _read(self, path: Path) -> Folder:
        folder = Folder()
        self._nodes[path.stat().st_ino] = folder
        for entry in path.iterdir():
            if entry.is_dir():
                node: File | Folder = self._read(entry)
            else:
                node = File(Content.of(entry.read_bytes()))
                node = self._nodes.setdefault(entry.stat().st_ino, node)
            folder.names[entry.name] = folder.safe[entry.name] = node
        return folder

    def apply(self, event: Event) -> None:
        """Do what a call did."""
        self._number += 1
        getattr(self, f"_{_CALLS[event.kind]}")(event)

    # --- bytes

    def _write(self, event: Event) -> None:
        self._change(event, event.offset, event.data[: event.size], event.size)

    def _truncate(self, event: Event) -> None:
        self._change(event, 0, None, event.size)

    def _allocate(self, event: Event) -> None:
        if event.id & PUNCH_HOLE:
            self._change(event, event.offset, bytes(event.size), event.size)
        elif not event.id & KEEP_SIZE:
            size = max(self._file(event).newest.size, event.offset + event.size)
            self._change(event, 0, None, size)

    def _change(self, event: Event, offset: int, data: bytes | None, size: int) -> None:
        self._file(event).pending.append(Change(self._number, offset, data, size))

    def _file(self, event: Event) -> File:
        node = self._nodes[event.inode]
        assert isinstance(node, File), event
        return node

    # --- syncs

    def _begin_sync(self, event: Event) -> None:
        self._syncs[event.id] = self._number, self._nodes[event.inode]

    def _end_sync(self, event: Event) -> None:
        number, node = self._syncs.pop(event.id, (0, None))
        if isinstance(node, File):
            node.content = node.content.after(c for c in node.pending if c.number < number)
            node.pending = [c for c in node.pending if c.number > number]
        elif node is not None:
            keys = {
                key
                for n in self._namings
                if n.number < number
                for key in n.keys
                if key[0] == id(node)
            }
            done = _with_earlier((n for n in self._namings if n.number < number), keys)
            for naming in done:
                for folder, name, there in naming.changes:
                    _name(folder.safe, name, there)
            self._namings = [n for n in self._namings if n not in done]

    # --- names

    def _open(self, event: Event) -> None:
        if event.id & UNNAMED == UNNAMED:
            self._nodes[event.inode] = File()
            return
        folder, name = self._place(event.path)
        known = folder.names.get(name)
        if known is None or known is not self._nodes.get(event.inode):
            self._nodes[event.inode] = File()
            self._rename_all((folder, name, self._nodes[event.inode]))
        elif event.id & os.O_TRUNC:
            self._change(event, 0, None, 0)

    def _make_folder(self, event: Event) -> None:
        self._nodes[event.inode] = Folder()
        self._rename_all((*self._place(event.path), self._nodes[event.inode]))

    def _link(self, event: Event) -> None:
        self._rename_all((*self._place(event.path), self._nodes[event.inode]))

    def _unlink(self, event: Event) -> None:
        self._rename_all((*self._place(event.path), None))

    def _rename(self, event: Event) -> None:
        old, new = self._place(event.path), self._place(os.fsdecode(event.data))
        self._rename_all((*old, None), (*new, old[0].names[old[1]]))

    def _rename_all(self, *changes: tuple[Folder, str, File | Folder | None]) -> None:
        for folder, name, there in changes:
            _name(folder.names, name, there)
        self._namings.append(Naming(self._number, changes))

    def _place(self, path: str) -> tuple[Folder, str]:
        *folders, name = path.removeprefix(self._base).strip("/").split("/")
        node: File | Folder = self.root
        for part in folders:
            assert isinstance(node, Folder), path
            node = node.names[part]
        assert isinstance(node, Folder), path
        return node, name

    # --- images

    def draw_image(self, rng: random.Random) -> Image:
        """Return one of the states that a power failure may leave now."""
        chance = rng.choice(CHANCES)
        chosen = {key for n in self._namings if rng.random() < chance for key in n.keys}
        names: dict[Folder, dict[str, File | Folder]] = {}
        for naming in _with_earlier(self._namings, chosen):
            for folder, name, there in naming.changes:
                _name(names.setdefault(folder, dict(folder.safe)), name, there)
        image = Image([], {})

        def add(folder: Folder, path: str) -> None:
            for name, node in names.get(folder, folder.safe).items():
                if isinstance(node, Folder):
                    image.folders.append(path + name)
                    add(node, f"{path}{name}/")
                elif not name.endswith(NO_FILE):
                    image.files[path + name] = node.draw(chance, rng)

        add(self.root, "")
        return image

    def contents(self) -> dict[str, bytes]:
        """Return all files as the process left them, by path."""

        def walk(folder: Folder, path: str) -> Iterator[tuple[str, bytes]]:
            for name, node in folder.names.items():
                if isinstance(node, Folder):
                    yield from walk(node, f"{path}{name}/")
                elif not name.endswith(NO_FILE):
                    yield path + name, node.newest.data.ljust(node.newest.size, b"\0")

        return dict(walk(self.root, ""))


_CALLS = {
    "w": "write",
    "t": "truncate",
    "a": "allocate",
    "b": "begin_sync",
    "e": "end_sync",
    "o": "open",
    "m": "make_folder",
    "l": "link",
    "u": "unlink",
    "r": "rename",
}


def _name(names: dict[str, File | Folder], name: str, there: File | Folder | None) -> None:
    if there is None:
        names.pop(name, None)
    else:
        names[name] = there


def _with_earlier(namings: Iterable[Naming], keys: set[tuple[int, str]]) -> list[Naming]:
    """Return the changes of some names, with those that they rest on, in their order."""
    found = []
    for naming in reversed(list(namings)):
        if naming.touches(keys):
            keys |= naming.keys
            found.append(naming)
    return found[::-1]


def _pages(change: Change) -> Iterator[Change]:
    """Yield the parts of a write that reach a drive by themselves."""
    number, offset, data, size = change
    if data is None:
        yield change
        return
    at = 0
    while at < size:
        end = min(size, at + PAGE_BYTES - (offset + at) % PAGE_BYTES)
        yield Change(number, offset + at, data[at:end], end - at)
        at = end


def _open_private(path: str, flags: int) -> int:
    return os.open(path, flags, 0o600)
