"""The RPC frame format and its incremental decoder. Pure.

    offset  bytes  content
    0       4      number of bytes that follow, big endian, 1 to `FRAME_BYTES_MAX`
    4       n      MessagePack of one of the frames below, as an array that begins with its tag

A stream opens with `Hello` on both sides. After that both sides may send requests; an id belongs to the side that asked.
What methods and bodies mean is no business of this module.
"""

from __future__ import annotations

import struct
from typing import Final, TypeAlias

import msgspec

from objstore.model.errors import CorruptRecord, ObjstoreError, error_from_parts
from objstore.model.limits import MIB

__all__ = [
    "FRAME_BYTES_MAX",
    "PROTOCOL_VERSION",
    "Answer",
    "Cancel",
    "Failure",
    "Frame",
    "FrameDecoder",
    "Hello",
    "Request",
    "encode_frame",
]

PROTOCOL_VERSION: Final = 1
FRAME_BYTES_MAX: Final = 16 * MIB
"""Larger than every message there is: a command holds an inline body or a list of 10,000 parts. Streams may allow less."""
_LENGTH: Final = struct.Struct(">I")
_LENGTH_BYTES: Final = _LENGTH.size


class Hello(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Who speaks, and which protocol; the first frame in both directions."""

    version: int
    cluster_id: str
    name: str


class Request(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True, tag=2):
    """A request, which gets an `Answer` or a `Failure` with the same ID unless it is cancelled.

    A negative ID marks a one-way request. Version 0.1.0 responds to it anyway, and the sender ignores that response.
    """

    request_id: int
    method: str
    body: bytes
    traceparent: str = ""
    """Sent only within a sampled trace. Older nodes ignore trailing elements."""


class Answer(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """What a request returned."""

    request_id: int
    body: bytes


class Failure(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """The error that a request raised, or, with id 0, why the stream ends (`ObjstoreError.to_parts`)."""

    request_id: int
    name: str
    message: str
    detail: dict[str, str | int]

    @classmethod
    def of(cls, request_id: int, error: ObjstoreError) -> Failure:
        """Return the frame that carries an error."""
        return cls(request_id, *error.to_parts())

    def error(self) -> ObjstoreError:
        """Return the error as it was raised on the other side."""
        return error_from_parts(self.name, self.message, self.detail)


class Cancel(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Nobody waits for the answer of this request any more."""

    request_id: int


Frame: TypeAlias = Hello | Request | Answer | Failure | Cancel

_ENCODER: Final = msgspec.msgpack.Encoder()
_DECODER: Final[msgspec.msgpack.Decoder[Frame]] = msgspec.msgpack.Decoder(Frame)


def encode_frame(frame: Frame, bytes_max: int = FRAME_BYTES_MAX) -> bytearray:
    """Return the bytes of a frame; raise `CorruptRecord` for one that is larger than allowed."""
    buffer = bytearray(_LENGTH_BYTES)
    _ENCODER.encode_into(frame, buffer, _LENGTH_BYTES)
    size = len(buffer) - _LENGTH_BYTES
    if size > bytes_max:
        raise CorruptRecord("frame is larger than allowed", size=size)
    _LENGTH.pack_into(buffer, 0, size)
    return buffer


class FrameDecoder:
    """Cuts frames out of bytes that come in pieces of any size."""

    def __init__(self, bytes_max: int = FRAME_BYTES_MAX) -> None:
        self._buffer = bytearray()
        self._bytes_max = bytes_max

    def feed(self, data: bytes) -> list[Frame]:
        """Take bytes and return the frames that are whole now, in order.

        Raises `CorruptRecord` for a length out of bounds, as soon as the length is known, and for what is no frame.
        The stream cannot be used after that.
        """
        buffer = self._buffer
        if buffer:
            buffer += data
        frames: list[Frame] = []
        start = 0
        # Usually the data consists of whole frames, which are decoded in place.
        with memoryview(buffer or data) as view:
            while (body := start + _LENGTH_BYTES) <= len(view):
                (size,) = _LENGTH.unpack_from(view, start)
                if not 0 < size <= self._bytes_max:
                    raise CorruptRecord("frame has a length out of bounds", size=size)
                if body + size > len(view):
                    break
                start = body + size
                try:
                    frames.append(_DECODER.decode(view[body:start]))
                except msgspec.DecodeError as error:
                    raise CorruptRecord(f"frame cannot be decoded: {error}") from error
        if buffer:
            del buffer[:start]
        else:
            buffer += data[start:]
        return frames
