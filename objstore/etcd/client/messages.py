"""Message types of etcd's JSON gateway. No I/O.

Field names follow etcd's protobuf files. etcd encodes bytes as base64 and omits fields whose value is zero. It sends 64-bit
numbers as strings, so the decoder accepts a string in place of a number.
"""

from __future__ import annotations

from typing import Any, Final, TypeVar

import msgspec

from objstore.cluster.control.store import Change, Item
from objstore.model.errors import CorruptRecord

__all__ = [
    "AlarmsReply",
    "Authenticated",
    "DeleteReply",
    "Failure",
    "Header",
    "MemberInfo",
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
    """The header of an etcd response: the IDs of the responding member and its cluster, and etcd's current revision."""

    cluster_id: int = 0
    revision: int = 0
    member_id: int = 0
    raft_term: int = 0


class _KeyValue(msgspec.Struct, frozen=True):
    key: bytes
    value: bytes = b""
    mod_revision: int = 0


class RangeReply(msgspec.Struct, frozen=True):
    """One page of a range read. `more` is set if further pages exist."""

    header: Header
    kvs: list[_KeyValue] = []
    more: bool = False

    def items(self, prefix_bytes: int) -> list[Item]:
        """Return the key-value items of the response, with the cluster's key prefix removed."""
        return [
            Item(found.key[prefix_bytes:].decode("ascii"), found.value, found.mod_revision)
            for found in self.kvs
        ]


class PutReply(msgspec.Struct, frozen=True):
    """The response to a put. The header has the revision of the write."""

    header: Header


class DeleteReply(msgspec.Struct, frozen=True):
    """The response to a delete, with the number of deleted items."""

    header: Header = Header()
    deleted: int = 0


class _Found(msgspec.Struct, frozen=True):
    kvs: tuple[_KeyValue, ...] = ()


class _TxnPart(msgspec.Struct, frozen=True):
    response_delete_range: DeleteReply = DeleteReply()
    response_range: _Found = _Found()


class TxnReply(msgspec.Struct, frozen=True):
    """The response to a transaction: whether its conditions held, and the results of its operations."""

    header: Header
    succeeded: bool = False
    responses: list[_TxnPart] = []

    @property
    def deleted(self) -> int:
        """How many items the etcd transaction deleted."""
        return sum(part.response_delete_range.deleted for part in self.responses)

    @property
    def found_revision(self) -> int:
        """The revision of the item that the transaction read; 0 if there was none."""
        found = (item for part in self.responses for item in part.response_range.kvs)
        return next((item.mod_revision for item in found), 0)


class VersionReply(msgspec.Struct, frozen=True):
    """The version of one member."""

    etcdserver: str
    etcdcluster: str = ""


class MemberInfo(msgspec.Struct, frozen=True):
    """An entry of etcd's member list. A member that was added but has not started yet has no name."""

    id: int = msgspec.field(name="ID")
    name: str = ""
    urls: list[str] = msgspec.field(name="peerURLs", default_factory=list)
    client_urls: list[str] = msgspec.field(name="clientURLs", default_factory=list)
    """The URLs at which the member serves clients. Empty if it has never started, because it publishes them at startup."""
    is_learner: bool = msgspec.field(name="isLearner", default=False)


class MembersReply(msgspec.Struct, frozen=True):
    """The response to a member list request."""

    header: Header
    members: list[MemberInfo] = []


class StatusReply(msgspec.Struct, frozen=True):
    """The response to a status request. `leader` is the ID of the etcd leader, or 0 if the responding member knows none."""

    leader: int = 0
    header: Header = Header()
    size_bytes: int = msgspec.field(name="dbSize", default=0)
    used_bytes: int = msgspec.field(name="dbSizeInUse", default=0)
    errors: list[str] = []
    """Includes the alarms of all members."""


class _Alarm(msgspec.Struct, frozen=True):
    member_id: int = msgspec.field(name="memberID", default=0)
    alarm: str = ""


class AlarmsReply(msgspec.Struct, frozen=True):
    """The active alarms."""

    alarms: list[_Alarm] = []


class Authenticated(msgspec.Struct, frozen=True):
    """The response to a login: the token for later requests."""

    token: str


class Failure(msgspec.Struct, frozen=True):
    """An error response. Depending on the etcd version, the text is in `message` or in `error`."""

    message: str = ""
    error: str = ""
    code: int = 0

    @property
    def text(self) -> str:
        return self.message or self.error


class _Event(msgspec.Struct, frozen=True):
    kv: _KeyValue
    type: str = "PUT"


class WatchReply(msgspec.Struct, frozen=True):
    """One message of a watch stream: the confirmation of a new watch, a batch of events, or the watch's cancellation."""

    header: Header = Header()
    created: bool = False
    canceled: bool = False
    compact_revision: int = 0
    cancel_reason: str = ""
    events: list[_Event] = []

    def changes(self, prefix_bytes: int) -> list[Change]:
        """Return the watch events as `Change` objects, with the cluster's key prefix removed."""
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
    """One JSON line of an etcd watch stream: a message or an error."""

    result: WatchReply | None = None
    error: _StreamError | None = None


_ENCODER: Final = msgspec.json.Encoder()


def encode_request(fields: dict[str, Any]) -> bytes:
    """Encode a request body as JSON, with bytes as base64."""
    return _ENCODER.encode(fields)


def decode_reply(body: bytes, kind: type[T]) -> T:
    """Decode a response body. Raises `CorruptRecord` if it is malformed."""
    try:
        return msgspec.json.decode(body, type=kind, strict=False)
    except msgspec.MsgspecError as error:
        raise CorruptRecord(f"etcd's response cannot be decoded: {error}") from error


def range_end(prefix: bytes) -> bytes:
    """Return the first key after all keys with this prefix. The last byte of the prefix must not be 0xFF."""
    return prefix[:-1] + bytes([prefix[-1] + 1])
