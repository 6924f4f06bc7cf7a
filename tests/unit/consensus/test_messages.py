"""The wire encoding of consensus messages."""

from __future__ import annotations

import msgspec
import pytest

from objstore.consensus import Entry, EntryKind, Epoch, Membership, Message, ReplicaId, ReplicaImage
from objstore.consensus.messages import (
    AppendReply,
    AppendRequest,
    EpochRefused,
    FetchReply,
    FetchRequest,
    InstallImage,
    PromiseReply,
    PromiseRequest,
    StateHash,
    payload_size,
)

A, B = ReplicaId("a@1"), ReplicaId("b@1")
HEAD = (A, B, Epoch(3))
ENTRIES = (Entry(2, 7, b"x"), Entry(3, 8, b"", EntryKind.NO_OP))


@pytest.mark.parametrize(
    "message",
    [
        PromiseRequest(*HEAD),
        PromiseReply(*HEAD, True, 2, 7),
        FetchRequest(*HEAD, 7, 2),
        FetchReply(*HEAD, True, 6, 2, ENTRIES),
        AppendRequest(*HEAD, 6, 2, 5, 1, ENTRIES),
        AppendReply(*HEAD, False, 6, 2, 1, 5),
        InstallImage(*HEAD, ReplicaImage(9, 3, Membership((A, B)), "file-1")),
        EpochRefused(*HEAD, B),
        StateHash(*HEAD, 10, b"digest"),
    ],
    ids=lambda message: type(message).__name__,
)
def test_every_message_type_round_trips_through_msgpack(message):
    """Tags distinguish the message types, and payloads stay bytes."""
    data = msgspec.msgpack.encode(message)
    assert msgspec.msgpack.decode(data, type=Message) == message


def test_log_entry_payload_that_is_not_bytes_counts_as_size_zero():
    assert payload_size(b"12345") == 5
    assert payload_size(object()) == 0
