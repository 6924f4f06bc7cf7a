"""Reading from a bulk connection whose peer misbehaves."""

from __future__ import annotations

import fcntl
import resource
import socket
from threading import Thread

import msgspec
import pytest

from objstore.cluster.peers.bulk_stream import PAYLOAD_BYTES_MAX, BulkReply, BulkRequest, BulkStream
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
