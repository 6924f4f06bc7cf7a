"""The peer handshake: its messages, and the checks that decide whether two nodes may connect. Pure.

    preamble, 16 bytes of plaintext    "objpeer", `t` for RPC or `b` for bulk, 8 bytes that identify the cluster secret
    TLS 1.3                            each side verifies the other's certificate (see `credentials`)
    handshakes                         first the dialing node's, then the response

While the cluster secret is being rotated, nodes hold two secrets, and the dialing node tries each of its secrets in turn.

A handshake is a 4-byte big-endian length and a MessagePack map, so a release ignores fields that it does not know. If the
listening node rejects the connection, its response carries the reason. Both sides apply the same rules, and a rejection names
both nodes and the remedy.

Only the dialing node checks for clock skew, because it knows when it sent the request and when it got the response. It can
therefore distinguish network delay from skew.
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
    "LENGTH_BYTES",
    "NAME_FOR_TLS",
    "OTHER_CLUSTER",
    "PREAMBLE_BYTES",
    "SECRET_ID_BYTES",
    "ClockReading",
    "ConnectionKind",
    "Handshake",
    "decode_handshake",
    "encode_handshake",
    "length_of",
    "lists_differ",
    "objection",
    "preamble",
    "read_preamble",
]

PROTOCOLS: Final = (1, 1)
"""The oldest and the newest version of the peer protocol that this release supports."""
_MAGIC: Final = b"objpeer"
SECRET_ID_BYTES: Final = 8
PREAMBLE_BYTES: Final = len(_MAGIC) + 1 + SECRET_ID_BYTES
NAME_FOR_TLS: Final = "objstore"
"""A placeholder TLS server name. `ssl` requires one, but peers do not verify it."""
OTHER_CLUSTER: Final = "belongs to cluster"
"""The words by which a node recognizes this rejection from any release."""
HANDSHAKE_BYTES_MAX: Final = 64 * 1024
LENGTH_BYTES: Final = 4
CLOCK_ALARM_MS: Final = 1_000
"""The clock skew between two nodes at which the operator is warned. Such skew makes timestamps wrong."""
_CLOCK_SKEW_MAX_MS: Final = 60_000
"""The clock skew at which a connection is rejected, unless both sides correct their clocks (`objstore.cluster.cluster_time`).

A node that corrects its clock uses the time of the majority if its system clock is wrong. The CLI and release 0.1.0 do not.
"""


class ConnectionKind(Enum):
    """The type of a peer connection."""

    RPC = b"t"
    """A connection that carries many small requests concurrently."""
    BULK = b"b"
    """A connection that carries one request at a time, with a large payload."""


def preamble(kind: ConnectionKind, secret_id: bytes) -> bytes:
    """Return the plaintext preamble that the dialing node sends before TLS."""
    return _MAGIC + kind.value + secret_id


def read_preamble(data: bytes) -> tuple[ConnectionKind, bytes]:
    """Decode a connection's first bytes into its type and secret ID. Raises `CorruptRecord` if the sender is not a node."""
    try:
        kind = ConnectionKind(data[len(_MAGIC) : len(_MAGIC) + 1])
    except ValueError:
        kind = None
    if kind is None or not data.startswith(_MAGIC) or len(data) != PREAMBLE_BYTES:
        raise CorruptRecord("the peer is not an objstore node")
    return kind, data[-SECRET_ID_BYTES:]


class Handshake(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The message in which a node identifies itself on a new connection.

    Different releases must understand each other, so a new field needs a default and existing fields must not change.
    """

    protocol_min: int = PROTOCOLS[0]
    protocol_max: int = PROTOCOLS[1]
    level: int = 1
    """The highest cluster feature level that the node supports."""
    node_id: str = ""
    """The sender's node ID. Empty for a client that is not a node, such as the command line."""
    session: int = 0
    """Identifies one run of the node's process. It changes at every restart."""
    connection: int = 0
    """This connection's sequence number in the sending process. The listener keeps only that process's newest RPC connection."""
    clock: Instant = Instant(0)
    address: str = ""
    """The HOST:PORT at which other nodes reach the sender. Empty for a client that is not a node."""
    zone: str = ""
    version: str = ""
    """The node's objstore version."""
    nodes: tuple[str, ...] = ()
    """The sender's `--join` addresses while the cluster is being bootstrapped.

    Once the cluster exists, the sender leaves this empty, because older releases report an error if two nodes' lists conflict.
    """
    objection: str = ""
    """In a response, the reason why the listening node rejects the connection. Empty if it accepts."""
    expels: bool = False
    """In a response: whether the `cluster recover` command declared the dialing node permanently lost. If so, it must stop."""
    cluster: str = ""
    """The sender's cluster ID, or empty if it has none yet. Older releases do not send this field."""
    corrects_clock: bool = False
    """Whether the sender uses the time of a majority of nodes if its own clock is wrong. False for the CLI and release 0.1.0."""
    seals_payloads: bool = False
    """On a bulk connection: whether the sender supports `sealed_payload`. False for release 0.2.0 and earlier."""

    @property
    def name(self) -> str:
        """The name by which error messages refer to the sender: its peer address, or "a command" for the CLI."""
        return self.address or "a command"

    def is_after(self, other: Handshake) -> bool:
        """Return whether the same process sent both handshakes, and sent this one later than `other`."""
        return self.session == other.session and self.connection > other.connection


def encode_handshake(handshake: Handshake) -> bytes:
    """Encode a handshake with its length prefix."""
    content = msgspec.msgpack.encode(handshake)
    return len(content).to_bytes(LENGTH_BYTES, "big") + content


def length_of(prefix: bytes) -> int:
    """Decode the length prefix of a handshake. Raises `CorruptRecord` if the length is zero or too large."""
    length = int.from_bytes(prefix, "big")
    if not 0 < length <= HANDSHAKE_BYTES_MAX:
        raise CorruptRecord("the handshake has an invalid length", size=length)
    return length


def decode_handshake(content: bytes) -> Handshake:
    """Decode a handshake whose length prefix has been removed. Raises `CorruptRecord` if it is malformed."""
    try:
        return msgspec.msgpack.decode(content, type=Handshake)
    except msgspec.DecodeError as error:
        raise CorruptRecord(f"the peer's handshake cannot be decoded: {error}") from error


def objection(own: Handshake, other: Handshake) -> str:
    """Compare two nodes' handshakes. Return an error message if the nodes must not connect, or else an empty string."""
    newest = min(own.protocol_max, other.protocol_max)
    if newest < max(own.protocol_min, other.protocol_min):
        older = min(own, other, key=lambda handshake: handshake.protocol_max)
        return (
            f"{_protocols(own)}, {_protocols(other)}: upgrade {older.name}, one release at a time"
        )
    if other.node_id and own.node_id == other.node_id:
        if own.session == other.session:
            return f"{other.name} is this node: --join lists it twice"
        return (
            f"{own.name} and {other.name} have the same node ID, {own.node_id}, because one has a copy of the "
            "other's directories. Move the copied directories aside, and that node joins as a new node"
        )
    if own.cluster and other.cluster and own.cluster != other.cluster:
        return (
            f"{own.name} {OTHER_CLUSTER} {own.cluster} and {other.name} to cluster {other.cluster}. If nodes were "
            "started on empty or wrong volumes, stop those, and mount their original drives. Otherwise correct "
            "--join and --peer-address, or move aside the directories of the node that should change clusters"
        )
    return ""


def lists_differ(own: Handshake, other: Handshake) -> str:
    """Return an error message if two nodes' `--join` lists conflict (neither contains the other), or else an empty string."""
    mine, theirs = set(own.nodes), set(other.nodes)
    if mine <= theirs or theirs <= mine:
        return ""
    return (
        f"{own.name} lists {', '.join(sorted(mine - theirs))} in --join, but {other.name} lists "
        f"{', '.join(sorted(theirs - mine))}: use the same --join on all nodes"
    )


def _protocols(handshake: Handshake) -> str:
    versions = sorted({handshake.protocol_min, handshake.protocol_max})
    return f"{handshake.name} (objstore {handshake.version}) supports protocol {' to '.join(map(str, versions))}"


@dataclass(frozen=True, slots=True)
class ClockReading:
    """A reading of a peer's clock, with the local times at which the request was sent and the response arrived."""

    sent_at: Instant
    received_at: Instant
    theirs: Instant

    @property
    def ahead_ms(self) -> int:
        """How far the peer's clock is ahead of the local one, excluding what network delay could explain. Negative if behind."""
        return max(self.theirs - self.received_at, 0) + min(self.theirs - self.sent_at, 0)

    def objection(self, own: Handshake, other: Handshake) -> str:
        """Return an error message if the two nodes' clocks differ too much to form a cluster, or else an empty string."""
        if abs(self.ahead_ms) < _CLOCK_SKEW_MAX_MS or (own.corrects_clock and other.corrects_clock):
            return ""
        how = "ahead of" if self.ahead_ms > 0 else "behind"
        return (
            f"the clock of {other.name} is {abs(self.ahead_ms) / 1000:.0f} s {how} the clock of "
            f"{own.name}: synchronize both with NTP (`timedatectl set-ntp true`)"
        )
