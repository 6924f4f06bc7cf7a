"""Message types of etcd's JSON gateway. Pure.

Field names follow etcd's protocol files. Bytes are encoded as base64, and 64-bit numbers as strings, so decoding is lenient. Zero
values are omitted.
"""

from __future__ import annotations

from typing import Any, Final, TypeVar

import msgspec

from objstore.cluster.control.store import Change, Item
from objstore.model.errors import CorruptRecord

__all__ = [
    "Authenticated",
    "DeleteReply",
    "Failure",
    "Header",
    "MemberFound",
    "MembersReply",
    "PutReply",
    "RangeReply",
    "StatusReply",
    "TxnReply",
    "VersionReply",
    "WatchFrame",
    "WatchReply",
    "decode_reply",
    "encode_request",
    "range_end",
]

T = TypeVar("T")


class Header(msgspec.Struct, frozen=True):
    """Who answered, and the store's revision when it did."""

    cluster_id: int = 0
    revision: int = 0
    member_id: int = 0


class _KeyValue(msgspec.Struct, frozen=True):
    key: bytes
    value: bytes = b""
    mod_revision: int = 0


class RangeReply(msgspec.Struct, frozen=True):
    """Items of a range, of which there may be more."""

    header: Header
    kvs: list[_KeyValue] = []
    more: bool = False

    def items(self, prefix_bytes: int) -> list[Item]:
        """Return the items without the prefix of their keys."""
        return [
            Item(found.key[prefix_bytes:].decode("ascii"), found.value, found.mod_revision)
            for found in self.kvs
        ]


class PutReply(msgspec.Struct, frozen=True):
    """The header's revision is the one that the write made."""

    header: Header


class DeleteReply(msgspec.Struct, frozen=True):
    """How many items were removed."""

    header: Header = Header()
    deleted: int = 0


class _Found(msgspec.Struct, frozen=True):
    kvs: tuple[_KeyValue, ...] = ()


class _TxnPart(msgspec.Struct, frozen=True):
    response_delete_range: DeleteReply = DeleteReply()
    response_range: _Found = _Found()


class TxnReply(msgspec.Struct, frozen=True):
    """Whether the comparison held, and what was done then."""

    header: Header
    succeeded: bool = False
    responses: list[_TxnPart] = []

    @property
    def deleted(self) -> int:
        """How many items the transaction removed."""
        return sum(part.response_delete_range.deleted for part in self.responses)

    @property
    def found_revision(self) -> int:
        """The revision of the item that the transaction read; 0 if there was none."""
        found = (item for part in self.responses for item in part.response_range.kvs)
        return next((item.mod_revision for item in found), 0)


class VersionReply(msgspec.Struct, frozen=True):
    """The version of one member."""

    etcdserver: str


class MemberFound(msgspec.Struct, frozen=True):
    """A member as the cluster knows it; one that was added and has not started yet has no name."""

    id: int = msgspec.field(name="ID")
    name: str = ""
    urls: list[str] = msgspec.field(name="peerURLs", default_factory=list)
    client_urls: list[str] = msgspec.field(name="clientURLs", default_factory=list)
    """Told by the member itself as soon as it takes part: none for one that never did."""


class MembersReply(msgspec.Struct, frozen=True):
    """What a member that may be asked says of its cluster."""

    header: Header
    members: list[MemberFound] = []


class StatusReply(msgspec.Struct, frozen=True):
    """The ID of the leader that a member knows; 0 for none."""

    leader: int = 0


class Authenticated(msgspec.Struct, frozen=True):
    """What proves the user in later requests."""

    token: str


class Failure(msgspec.Struct, frozen=True):
    """A refusal; older and newer gateways name the text differently."""

    message: str = ""
    error: str = ""
    code: int = 0

    @property
    def text(self) -> str:
        """The server's own words."""
        return self.message or self.error


class _Event(msgspec.Struct, frozen=True):
    kv: _KeyValue
    type: str = "PUT"


class WatchReply(msgspec.Struct, frozen=True):
    """One message of a watch: that it was made, events, or that it is over."""

    header: Header = Header()
    created: bool = False
    canceled: bool = False
    compact_revision: int = 0
    cancel_reason: str = ""
    events: list[_Event] = []

    def changes(self, prefix_bytes: int) -> list[Change]:
        """Return the events without the prefix of their keys."""
        return [
            Change(
                event.kv.key[prefix_bytes:].decode("ascii"),
                None if event.type == "DELETE" else event.kv.value,
                event.kv.mod_revision,
            )
            for event in self.events
        ]


class _StreamError(msgspec.Struct, frozen=True):
    message: str = ""


class WatchFrame(msgspec.Struct, frozen=True):
    """A line of the stream of a watch."""

    result: WatchReply | None = None
    error: _StreamError | None = None


_ENCODER: Final = msgspec.json.Encoder()


def encode_request(fields: dict[str, Any]) -> bytes:
    """Return a request's body; bytes become base64."""
    return _ENCODER.encode(fields)


def decode_reply(body: bytes, kind: type[T]) -> T:
    """Return an answer; raise `CorruptRecord` for what is none."""
    try:
        return msgspec.json.decode(body, type=kind, strict=False)
    except msgspec.MsgspecError as error:
        raise CorruptRecord(f"etcd's response cannot be decoded: {error}") from error


def range_end(prefix: bytes) -> bytes:
    """Return the first key after all keys with this prefix; its last byte must not be the largest."""
    return prefix[:-1] + bytes([prefix[-1] + 1])
