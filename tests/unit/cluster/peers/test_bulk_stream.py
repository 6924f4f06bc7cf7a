"""Reading from a bulk connection whose peer misbehaves."""

from __future__ import annotations

import fcntl
import resource
import socket
from io import BytesIO
from random import Random
from threading import Thread

import msgspec
import pytest

from objstore.cluster.peers.bulk_stream import (
    PAYLOAD_BYTES_MAX,
    BulkReply,
    BulkRequest,
    BulkStream,
    fresh_buffer,
)
from objstore.cluster.peers.handshake import Handshake, encode_handshake
from objstore.cluster.peers.sealed_payload import KEY_BYTES, STEP_BYTES, receive_sealed, send_sealed
from objstore.model.errors import CorruptRecord
from tests.kit.fakes.peer_nodes import node


def with_high_descriptor(connected):
    """Move a socket to a descriptor that `select` cannot take, as on a busy node."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, 4096), hard))
    with connected:
        return socket.socket(fileno=fcntl.fcntl(connected, fcntl.F_DUPFD_CLOEXEC, 1024))


@pytest.fixture
def pair():
    """Give two ends that have verified each other."""
    (credentials,) = node("a").credentials
    with socket.create_server(("127.0.0.1", 0)) as listening:
        near = socket.create_connection(listening.getsockname())
        far = with_high_descriptor(listening.accept()[0])
    ends = [
        BulkStream(end, credentials, is_caller=is_caller)
        for end, is_caller in ((near, True), (far, False))
    ]
    other = Thread(target=ends[1].verify)
    other.start()
    ends[0].verify()
    other.join()
    yield ends
    for end in ends:
        end.close()


def framed(content):
    """Put a length in front."""
    return len(content).to_bytes(4, "big") + content


@pytest.mark.parametrize(
    "said",
    [
        b"\xff\xff\xff\xff",
        framed(b"\xc1"),
        framed(msgspec.msgpack.encode(BulkRequest("m", b"", PAYLOAD_BYTES_MAX + 1))),
        framed(msgspec.msgpack.encode(BulkRequest("m", b"", -1))),
    ],
)
def test_invalid_lengths_are_rejected_before_memory_is_allocated(pair, said) -> None:
    near, far = pair
    near._socket.sendall(said)
    with pytest.raises(CorruptRecord):
        far.receive(BulkRequest, lambda size: pytest.fail(f"{size} bytes"))


def test_truncated_payload_raises_an_error(pair) -> None:
    near, far = pair
    near.send(BulkReply(b"", 10), [b"half"])
    near.abort()
    assert far.is_closed_by_peer
    with pytest.raises(ConnectionError):
        far.receive(BulkReply, lambda size: memoryview(bytearray(size)))


LARGE = Random(1).randbytes(700_001)


def shake_hands(near, far, *, is_near_old=False):
    if is_near_old:
        near._socket.sendall(encode_handshake(Handshake()))
    else:
        near.send_handshake(Handshake())
    far.read_handshake()
    far.send_handshake(Handshake())
    near.read_handshake()
    near._peer_seals &= not is_near_old


def transfer(sender, receiver, parts):
    sending = Thread(target=sender.send, args=(BulkReply(b"", sum(map(len, parts))), parts))
    sending.start()
    try:
        return bytes(receiver.receive(BulkReply, fresh_buffer)[1])
    finally:
        sending.join()


@pytest.mark.parametrize("is_near_old", [False, True])
def test_large_and_small_payloads_alternate_in_both_directions(pair, is_near_old) -> None:
    near, far = pair
    shake_hands(near, far, is_near_old=is_near_old)
    for parts in ([LARGE], [b"short"], [LARGE[:5], b"", LARGE[5:], LARGE], [LARGE[:STEP_BYTES]]):
        assert transfer(near, far, parts) == transfer(far, near, parts) == b"".join(parts)


def test_a_sealed_payload_is_unreadable_and_differs_each_time(pair) -> None:
    near, far = pair
    shake_hands(near, far)
    seen = []
    for _ in range(2):
        sending = Thread(target=near.send, args=(BulkReply(b"", len(LARGE)), [LARGE]))
        sending.start()
        far._read(int.from_bytes(far._read(4)) + KEY_BYTES)
        far._fill(wire := fresh_buffer(len(LARGE) + 16), is_raw=True)
        sending.join()
        seen.append(bytes(wire))
    assert seen[0][:32] != seen[1][:32]
    assert not any(LARGE[1000:1016] in wire for wire in seen)


@pytest.mark.parametrize("position", [0, 999, 1015])
def test_a_changed_byte_of_a_sealed_payload_or_its_tag_is_detected(position) -> None:
    key, (near, far) = bytes(KEY_BYTES), socket.socketpair()
    with near, far:
        send_sealed(near, key, [LARGE[:1000]], fresh_buffer(300))
        wire = bytearray(far.recv(1016, socket.MSG_WAITALL))
    wire[position] ^= 1
    with pytest.raises(CorruptRecord):
        receive_sealed(BytesIO(wire).readinto, key, fresh_buffer(1000), fresh_buffer(300))
