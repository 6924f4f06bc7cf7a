"""The peer handshake: which nodes may connect, and the errors for those that may not."""

from __future__ import annotations

import msgspec
import pytest

from objstore.cluster.peers.handshake import (
    LENGTH_BYTES,
    ClockReading,
    ConnectionKind,
    Handshake,
    decode_handshake,
    encode_handshake,
    length_of,
    objection,
    preamble,
    read_preamble,
)
from objstore.model.errors import CorruptRecord
from objstore.model.instant import Instant

OWN = Handshake(node_id="a", session=1, address="10.0.0.1:9002", version="1.0")
OTHER = Handshake(node_id="b", session=2, address="10.0.0.2:9002", version="1.4")


def test_nodes_with_overlapping_protocol_versions_may_connect() -> None:
    newer = msgspec.structs.replace(OTHER, protocol_min=1, protocol_max=3)
    assert objection(OWN, newer) == objection(newer, OWN) == ""


@pytest.mark.parametrize("is_own_older", [True, False])
def test_error_for_incompatible_protocol_versions_names_both_nodes(is_own_older) -> None:
    """The log of either node must show which one to upgrade."""
    newer = msgspec.structs.replace(OTHER, protocol_min=2, protocol_max=3)
    text = objection(OWN, newer) if is_own_older else objection(newer, OWN)
    for part in (
        "10.0.0.1:9002 (objstore 1.0) supports protocol 1",
        "10.0.0.2:9002 (objstore 1.4) supports protocol 2 to 3",
        "upgrade 10.0.0.1:9002",
    ):
        assert part in text


def test_duplicate_node_id_error_distinguishes_a_cloned_node_from_a_node_that_dialed_itself() -> (
    None
):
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
def test_clock_skew_excludes_the_round_trip_time(theirs, ahead_ms, is_refused) -> None:
    """A process that was paused must not appear to have a wrong clock."""
    reading = ClockReading(Instant(1_000_000), Instant(1_001_000), Instant(theirs))
    assert reading.ahead_ms == ahead_ms
    assert bool(reading.objection(OWN, OTHER)) is is_refused
    slow = ClockReading(Instant(0), Instant(2_000_000), Instant(theirs))
    assert slow.ahead_ms == 0


def test_handshake_with_unknown_fields_is_decoded() -> None:
    """The rejection from a much newer node must remain readable."""
    data = msgspec.msgpack.encode({"node_id": "b", "objection": "too old", "new": {"x": [1]}})
    greeting = decode_handshake(data)
    assert (greeting.node_id, greeting.objection, greeting.level) == ("b", "too old", 1)
    whole = encode_handshake(OWN)
    assert length_of(whole[:LENGTH_BYTES]) == len(whole) - LENGTH_BYTES
    assert decode_handshake(whole[LENGTH_BYTES:]) == OWN


@pytest.mark.parametrize(
    "data", [b"", b"GET / HTTP/1.1\r\n", b"objpeerx12345678", b"objpeert1234567"]
)
def test_malformed_preamble_length_or_handshake_bytes_raise_corrupt_record(data) -> None:
    with pytest.raises(CorruptRecord):
        read_preamble(data)
    for nonsense in (b"\xff\xff\xff\xff", bytes(4)):
        with pytest.raises(CorruptRecord):
            length_of(nonsense)
    with pytest.raises(CorruptRecord):
        decode_handshake(b"\xc1")
    assert read_preamble(preamble(ConnectionKind.BULK, b"12345678")) == (
        ConnectionKind.BULK,
        b"12345678",
    )


@pytest.mark.parametrize(("own", "other"), [(True, True), (True, False), (False, True)])
def test_large_clock_skew_is_accepted_only_if_both_nodes_correct_their_clocks_to_cluster_time(
    own, other
) -> None:
    reading = ClockReading(Instant(0), Instant(1), Instant(86_400_000))
    sides = Handshake(corrects_clock=own), Handshake(corrects_clock=other)
    assert bool(reading.objection(*sides)) != (own and other)
