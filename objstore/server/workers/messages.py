"""What the owner and its workers say to each other: names of requests and their bodies.

Both are the same build, started together: nothing here has to be understood by another version.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import msgspec

from objstore.config.root_keys import RootKeys
from objstore.config.settings import Secret, Settings
from objstore.model.names import CanonicalId, DriveId, NodeId
from objstore.model.objects import Extent

__all__ = [
    "ALL_REFUSED",
    "ASSIGNMENT",
    "COUNTS",
    "DAMAGE",
    "DRAIN",
    "DRIVE_FAILED",
    "PAGE",
    "REFUSED",
    "RELOAD",
    "SERVING",
    "SITES",
    "WRITES_BEFORE",
    "WRITE_BEGINS",
    "WRITE_ENDS",
    "AnnouncedWrite",
    "AskedPage",
    "Assignment",
    "Damage",
    "FailedDrive",
    "NodePlace",
    "ShownPage",
    "decode_assignment",
    "encode_assignment",
]

ASSIGNMENT: Final = "worker.assignment"
"""Worker to owner: what shall I do? -> `Assignment`."""
SERVING: Final = "worker.serving"
"""Worker to owner: I listen."""
DAMAGE: Final = "worker.damage"
"""Worker to owner: a shard is damaged (`Damage`)."""
SITES: Final = "worker.sites"
"""Worker to owner: which drives are in service? Owner to worker: these are, from now on -> whether all could be opened.
See `objstore.server.workers.drive_updates`."""
DRIVE_FAILED: Final = "worker.drive-failed"
"""Worker to owner: a drive failed here (`FailedDrive`)."""
PAGE: Final = "worker.page"
"""Worker to owner: one of the node's own pages (`AskedPage` -> `ShownPage`)."""
ALL_REFUSED: Final = "worker.refused"
"""Worker to owner: whom did all processes refuse what? -> list of `Refused`."""
WRITE_BEGINS: Final = "worker.write-begins"
"""Worker to owner: a write to an account with a quota (`AnnouncedWrite`) -> bytes and number of those that began before."""
WRITES_BEFORE: Final = "worker.writes-before"
"""Worker to owner: which of those have not ended yet? -> the same."""
WRITE_ENDS: Final = "worker.write-ends"
"""Worker to owner: that write is over."""
DRAIN: Final = "owner.drain"
"""Owner to worker: finish within so many seconds and end -> number of requests cut."""
REFUSED: Final = "owner.refused"
"""Owner to worker: whom did you refuse what? -> list of `Refused`."""
RELOAD: Final = "owner.reload"
"""Owner to worker: read the certificate again."""
COUNTS: Final = "owner.counts"
"""Owner to worker -> `ProcessCounts`."""


@dataclass(frozen=True, slots=True)
class NodePlace:
    """What the owner is among other nodes."""

    node_id: NodeId
    secrets: Secret
    """Of the cluster, as its file says them."""


@dataclass(frozen=True, slots=True)
class Assignment:
    """Everything that a worker must know; its keys make it secret."""

    settings: Settings
    root_keys: RootKeys
    host_id: bytes
    is_replicated: bool = False
    """The catalogue is."""
    place: NodePlace | None = None
    """None where there are no other nodes."""


class Damage(msgspec.Struct, frozen=True, array_like=True):
    """A damaged shard; the error as its parts (`ObjstoreError.to_parts`)."""

    extent: Extent
    block: int
    shard: int
    error: tuple[str, str, dict[str, str | int]]


class AnnouncedWrite(msgspec.Struct, frozen=True, array_like=True):
    """A write to an account with a quota; its name begins with that of the worker."""

    account: CanonicalId
    write: str
    size: int


class FailedDrive(msgspec.Struct, frozen=True, array_like=True):
    """A drive that failed under a worker."""

    drive_id: DriveId
    cause: str


class AskedPage(msgspec.Struct, frozen=True, array_like=True):
    """A request for a page below `/_/`; the others only for the admin API."""

    method: str
    path: str
    query: bytes = b""
    headers: list[tuple[bytes, bytes]] = []
    body: bytes = b""
    peer: str = ""
    scheme: str = "http"
    tls_version: str = ""


class ShownPage(msgspec.Struct, frozen=True, array_like=True):
    """The answer to show."""

    status: int
    headers: list[tuple[bytes, bytes]]
    body: bytes


def encode_assignment(assignment: Assignment) -> bytes:
    """Return the bytes of an assignment."""
    return msgspec.msgpack.encode(assignment, enc_hook=_plain)


def decode_assignment(data: bytes) -> Assignment:
    """Return the assignment that was encoded."""
    return msgspec.msgpack.decode(data, type=Assignment, dec_hook=_rich)


def _plain(value: Any) -> str:
    if isinstance(value, Secret):
        return value.reveal()
    if isinstance(value, Path):
        return str(value)
    raise NotImplementedError(type(value))


def _rich(kind: type, value: Any) -> Any:
    return kind(value)
