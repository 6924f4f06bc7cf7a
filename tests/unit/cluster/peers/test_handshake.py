"""What two nodes say first: who may go on, and what people read where they may not."""

from __future__ import annotations

import msgspec
import pytest

from objstore.cluster.peers.handshake import (
    LENGTH_BYTES,
    ClockReading,
    Handshake,
    Kind,
    decode_handshake,
    encode_handshake,
    length_of,
    objection,
    opening,
    read_opening,
)
from objstore.model.errors import CorruptRecord
from objstore.model.instant import Instant

OWN = Handshake(node_id="a", session=1, address="10.0.0.1:9002", version="1.0")
OTHER = Handshake(node_id="b", session=2, address="10.0.0.2:9002", version="1.4")


def test_nodes_of_neighbouring_versions_go_on() -> None:
    """An upgrade restarts one node after the other, so two versions must serve side by side."""
    newer = msgspec.structs.replace(OTHER, protocol_min=1, protocol_max=3)
    assert objection(OWN, newer) == objection(newer, OWN) == ""


@pytest.mark.parametrize("is_own_older", [True, False])
def test_versions_too_far_apart_are_refused_by_both_names(is_own_older) -> None:
    """Whoever reads the log of either machine must know which one to upgrade."""
    newer = msgspec.structs.replace(OTHER, protocol_min=2, protocol_max=3)
    text = objection(OWN, newer) if is_own_older else objection(newer, OWN)
    for part in (
        "10.0.0.1:9002 (objstore 1.0) supports protocol 1",
        "10.0.0.2:9002 (objstore 1.4) supports protocol 2 to 3",
        "upgrade 10.0.0.1:9002",
    ):
        assert part in text


def test_a_copied_node_and_a_doubled_name_are_told_apart() -> None:
    """One machine was cloned, or one has two names in the list: the remedies are different ones."""
    assert "copy of the other's directories" in objection(
        OWN, msgspec.structs.replace(OTHER, node_id="a")
    )
    assert "lists it twice" in objection(
        OWN, msgspec.structs.replace(OTHER, node_id="a", session=1)
    )


@pytest.mark.parametrize(
    ("theirs", "ahead_ms", "is_refused"),
    [
        (1_000_500, 0, False),  # within the time that the answer took
        (1_003_000, 2_000, False),
        (998_500, -1_500, False),
        (1_061_000, 60_000, True),
        (900_000, -100_000, True),
    ],
)
def test_clocks_are_judged_by_what_waiting_cannot_explain(theirs, ahead_ms, is_refused) -> None:
    """A process that stood still for a minute must not be taken for one with a wrong clock."""
    reading = ClockReading(Instant(1_000_000), Instant(1_001_000), Instant(theirs))
    assert reading.ahead_ms == ahead_ms
    assert bool(reading.objection(OWN, OTHER)) is is_refused
    slow = ClockReading(Instant(0), Instant(2_000_000), Instant(theirs))
    assert slow.ahead_ms == 0


def test_a_greeting_of_another_version_is_read() -> None:
    """The refusal of a much newer node has to be understood, whatever else it says."""
    data = msgspec.msgpack.encode({"node_id": "b", "objection": "too old", "new": {"x": [1]}})
    greeting = decode_handshake(data)
    assert (greeting.node_id, greeting.objection, greeting.level) == ("b", "too old", 1)
    whole = encode_handshake(OWN)
    assert length_of(whole[:LENGTH_BYTES]) == len(whole) - LENGTH_BYTES
    assert decode_handshake(whole[LENGTH_BYTES:]) == OWN


@pytest.mark.parametrize(
    "data", [b"", b"GET / HTTP/1.1\r\n", b"objpeerx12345678", b"objpeert1234567"]
)
def test_what_is_no_node_is_turned_away(data) -> None:
    """Browsers and port scanners come by."""
    with pytest.raises(CorruptRecord):
        read_opening(data)
    for nonsense in (b"\xff\xff\xff\xff", bytes(4)):
        with pytest.raises(CorruptRecord):
            length_of(nonsense)
    with pytest.raises(CorruptRecord):
        decode_handshake(b"\xc1")
    assert read_opening(opening(Kind.BULK, b"12345678")) == (Kind.BULK, b"12345678")
