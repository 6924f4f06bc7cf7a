"""The peer handshake: its messages, and the checks that decide whether two nodes may connect. Pure.

    opening, 16 bytes in the clear     "objpeer", `t` for RPC or `b` for bulk, 8 bytes that identify the secret
    TLS 1.3                            both sides verify (`credentials`)
    handshakes                         the caller's, then the response

Nodes hold two secrets during a rotation, and the caller tries its own in turn.

A handshake is a 4-byte big-endian length and a MessagePack map, so a release ignores fields that it does not know. The response
carries the called node's objection, if any. Both sides apply the same rules, and an objection names both nodes and the remedy.

Only the caller compares the clocks. It knows when it sent the request and got the response, so a pause in between never causes
a rejection.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum
from typing import Final

import msgspec

from objstore.model.errors import CorruptRecord
from objstore.model.instant import Instant

__all__ = [
    "CLOCK_ALARM_MS",
    "HANDSHAKE_BYTES_MAX",
    "LENGTH_BYTES",
    "NAME_FOR_TLS",
    "OPENING_BYTES",
    "PROTOCOLS",
    "ClockReading",
    "Handshake",
    "Kind",
    "decode_handshake",
    "encode_handshake",
    "length_of",
    "lists_differ",
    "objection",
    "opening",
    "read_opening",
]

PROTOCOLS: Final = (1, 1)
"""The oldest and the newest protocol between nodes that this version speaks."""
_WORD: Final = b"objpeer"
_SECRET_ID_BYTES: Final = 8
OPENING_BYTES: Final = len(_WORD) + 1 + _SECRET_ID_BYTES
NAME_FOR_TLS: Final = "objstore"
"""`ssl` wants one; nobody verifies it."""
HANDSHAKE_BYTES_MAX: Final = 64 * 1024
LENGTH_BYTES: Final = 4
CLOCK_ALARM_MS: Final = 1_000
"""Clocks that differ by more make wrong dates, and are told."""
_CLOCK_REFUSED_MS: Final = 60_000
"""From here on signed requests and the ages of data go wrong: such a node does not join."""


class Kind(Enum):
    """What a connection is for."""

    TALK = b"t"
    """Many small requests at the same time: frames."""
    BULK = b"b"
    """One request after the other, with many bytes."""


def opening(kind: Kind, secret_id: bytes) -> bytes:
    """Return what a caller says in the clear."""
    return _WORD + kind.value + secret_id


def read_opening(data: bytes) -> tuple[Kind, bytes]:
    """Return the kind of a connection, and which secret is meant. Raises `CorruptRecord` for what no node says."""
    try:
        kind = Kind(data[len(_WORD) : len(_WORD) + 1])
    except ValueError:
        kind = None
    if kind is None or not data.startswith(_WORD) or len(data) != OPENING_BYTES:
        raise CorruptRecord("the peer is not an objstore node")
    return kind, data[-_SECRET_ID_BYTES:]


class Handshake(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Who speaks. New fields have a default; none is ever given another meaning."""

    protocol_min: int = PROTOCOLS[0]
    protocol_max: int = PROTOCOLS[1]
    level: int = 1
    """Of features that all nodes of a cluster must have before one uses them."""
    node_id: str = ""
    """Empty for somebody who only asks, such as a command."""
    session: int = 0
    """One life of the node: another number means that it was started again."""
    connection: int = 0
    """Talk connections of one session are numbered: a lower number that comes late means nothing."""
    clock: Instant = Instant(0)
    address: str = ""
    """Where the node listens for others, as the list of all nodes names it."""
    zone: str = ""
    version: str = ""
    """Of the program."""
    nodes: tuple[str, ...] = ()
    """The founders in its `--join` list. Empty once it knows a cluster, so that older nodes find no difference to theirs."""
    objection: str = ""
    """Why the node that was called does not go on."""
    expels: bool = False
    """The objection is that `cluster recover` declared the caller lost, so the caller must stop."""
    cluster: str = ""
    """The ID of its cluster; empty if it has none yet. Older nodes do not send it."""

    @property
    def name(self) -> str:
        """What people know it by."""
        return self.address or "a command"

    def is_after(self, other: Handshake) -> bool:
        """Tell whether a node said this later than the other one, in the same life."""
        return self.session == other.session and self.connection > other.connection


def encode_handshake(greeting: Handshake) -> bytes:
    """Return the bytes of a greeting, with their length in front."""
    content = msgspec.msgpack.encode(greeting)
    return len(content).to_bytes(LENGTH_BYTES, "big") + content


def length_of(prefix: bytes) -> int:
    """Return how many bytes of a greeting follow. Raises `CorruptRecord`."""
    length = int.from_bytes(prefix, "big")
    if not 0 < length <= HANDSHAKE_BYTES_MAX:
        raise CorruptRecord("the handshake has an invalid length", size=length)
    return length


def decode_handshake(content: bytes) -> Handshake:
    """Read what follows the length. Raises `CorruptRecord`."""
    try:
        return msgspec.msgpack.decode(content, type=Handshake)
    except msgspec.DecodeError as error:
        raise CorruptRecord(f"the peer's handshake cannot be decoded: {error}") from error


def objection(own: Handshake, other: Handshake) -> str:
    """Return why two nodes must not connect, with the remedy, or an empty string."""
    newest = min(own.protocol_max, other.protocol_max)
    if newest < max(own.protocol_min, other.protocol_min):
        older = min(own, other, key=lambda greeting: greeting.protocol_max)
        return (
            f"{_protocols(own)}, {_protocols(other)}: upgrade {older.name}, one release at a time"
        )
    if other.node_id and own.node_id == other.node_id:
        if own.session == other.session:
            return f"{other.name} is this node: --join lists it twice"
        return (
            f"{own.name} and {other.name} have the same node ID, {own.node_id}, because one has a copy of the "
            "other's directories. Empty the copied directories, and that node joins as a new node"
        )
    if own.cluster and other.cluster and own.cluster != other.cluster:
        return (
            f"{own.name} belongs to cluster {own.cluster} and {other.name} to cluster {other.cluster}: correct "
            "--join and --peer-address, or empty the directories of the node that should change clusters"
        )
    return ""


def lists_differ(own: Handshake, other: Handshake) -> str:
    """Describe how the founder lists of two nodes conflict. A list that contains the other is no conflict."""
    mine, theirs = set(own.nodes), set(other.nodes)
    if mine <= theirs or theirs <= mine:
        return ""
    return (
        f"{own.name} lists {', '.join(sorted(mine - theirs))} in --join, but {other.name} lists "
        f"{', '.join(sorted(theirs - mine))}: use the same --join on all nodes"
    )


def _protocols(greeting: Handshake) -> str:
    spoken = sorted({greeting.protocol_min, greeting.protocol_max})
    return f"{greeting.name} (objstore {greeting.version}) supports protocol {' to '.join(map(str, spoken))}"


@dataclass(frozen=True, slots=True)
class ClockReading:
    """The clock of another node, read by asking: its answer was made between two moments here."""

    asked: Instant
    answered: Instant
    theirs: Instant

    @property
    def ahead_ms(self) -> int:
        """How far the other clock is ahead at least, below zero for behind; 0 where the wait may explain all of it."""
        return max(self.theirs - self.answered, 0) + min(self.theirs - self.asked, 0)

    def objection(self, own: Handshake, other: Handshake) -> str:
        """Say that two clocks are too far apart for one cluster."""
        if abs(self.ahead_ms) < _CLOCK_REFUSED_MS:
            return ""
        how = "ahead of" if self.ahead_ms > 0 else "behind"
        return (
            f"the clock of {other.name} is {abs(self.ahead_ms) / 1000:.0f} s {how} the clock of "
            f"{own.name}: synchronize both with NTP (`timedatectl set-ntp true`)"
        )
