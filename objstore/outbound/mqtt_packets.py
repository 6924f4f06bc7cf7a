"""The MQTT 5 and 3.1.1 packets that a publisher needs. Pure. Decoding raises `ValueError` for malformed input."""

from __future__ import annotations

from collections.abc import Iterator
from enum import IntEnum
from typing import Final, NamedTuple

__all__ = [
    "Kind",
    "Limits",
    "Version",
    "connect",
    "limits_of",
    "packet",
    "publish",
    "reason_text",
    "take_packet",
]

_KEEP_ALIVE_S: Final = 60
_PACKET_BYTES_MAX: Final = 256 * 1024
_MALFORMED: Final = "the response is not MQTT; check the port, and whether it expects mqtts://"
_NUMBER_BYTES: Final = {
    **dict.fromkeys((0x24, 0x25, 0x28, 0x29, 0x2A), 1),
    **dict.fromkeys((0x13, 0x21, 0x22), 2),
    **dict.fromkeys((0x11, 0x27), 4),
}
"""The sizes of CONNACK's numeric properties. The others are one string, or two for a user property."""
_USER_PROPERTY: Final = 0x26
_LIMITS: Final = {0x13: "keep_alive_s", 0x21: "in_flight", 0x24: "qos", 0x27: "packet_bytes"}
_REASONS: Final = {
    **dict.fromkeys((1, 0x84), "unsupported protocol version"),
    **dict.fromkeys((2, 0x85), "invalid client identifier"),
    **dict.fromkeys((3, 0x88, 0x89, 0x8B), "server unavailable"),
    **dict.fromkeys((4, 0x86), "bad user name or password"),
    **dict.fromkeys(
        (5, 0x87), "not authorized; check the user, its password and its access to the topic"
    ),
    0x90: "invalid topic name",
    0x95: "packet too large",
    0x96: "message rate too high",
    0x97: "quota exceeded",
}


class Version(IntEnum):
    """The protocol level."""

    V3_1 = 3
    V3_1_1 = 4
    V5 = 5


class Kind(IntEnum):
    """The first byte of a packet."""

    CONNECT = 0x10
    CONNACK = 0x20
    PUBLISH = 0x30
    PUBACK = 0x40
    PUBREC = 0x50
    PUBREL = 0x62
    PUBCOMP = 0x70
    PINGREQ = 0xC0
    PINGRESP = 0xD0
    DISCONNECT = 0xE0


class Limits(NamedTuple):
    """The limits that a broker sets for a connection. The default of `in_flight` is that of Mosquitto."""

    keep_alive_s: int = _KEEP_ALIVE_S
    in_flight: int = 20
    qos: int = 2
    packet_bytes: int = 2**28


def packet(first: int, body: bytes = b"") -> bytes:
    head, size = bytearray([first]), len(body)
    while size > 0x7F:
        head.append(size & 0x7F | 0x80)
        size >>= 7
    return bytes([*head, size]) + body


def connect(version: Version, client_id: str, username: str | None, password: str | None) -> bytes:
    """Return a CONNECT packet for a clean session."""
    password = username and password
    flags = 0x02 | (0x80 if username else 0) | (0x40 if password else 0)
    name = _string("MQIsdp" if version is Version.V3_1 else "MQTT")
    head = name + bytes([version, flags]) + _KEEP_ALIVE_S.to_bytes(2) + _no_properties(version)
    return packet(
        Kind.CONNECT,
        head + b"".join(_string(one) for one in (client_id, username, password) if one),
    )


def publish(version: Version, topic: str, qos: int, packet_id: bytes, payload: bytes) -> bytes:
    return packet(
        Kind.PUBLISH | qos << 1, _string(topic) + packet_id + _no_properties(version) + payload
    )


def take_packet(buffer: bytearray) -> tuple[Kind, bytes] | None:
    """Remove the first packet from a buffer and return its kind and body, or None if it is incomplete."""
    if not buffer:
        return None
    try:
        kind = Kind(buffer[0])
    except ValueError:
        raise ValueError(_MALFORMED) from None
    if (span := _span(buffer, 1)) is None:
        return None
    body = bytes(buffer[span])
    del buffer[: span.stop]
    return kind, body


def limits_of(connack: bytes) -> Limits:
    span = _span(connack, 2)
    numbers = _numbers(connack[span] if span else b"")
    return Limits(**{_LIMITS[name]: value for name, value in numbers if name in _LIMITS})


def reason_text(code: int) -> str:
    return _REASONS.get(code, f"reason code {code:#04x}")


def _numbers(properties: bytes) -> Iterator[tuple[int, int]]:
    at = 0
    while at < len(properties):
        name, at = properties[at], at + 1
        if size := _NUMBER_BYTES.get(name):
            yield name, int.from_bytes(properties[at : at + size])
            at += size
        else:
            for _ in range(2 if name == _USER_PROPERTY else 1):
                at += 2 + int.from_bytes(properties[at : at + 2])
    if at != len(properties):
        raise ValueError(_MALFORMED)


def _span(data: bytes | bytearray, at: int) -> slice | None:
    """Locate the bytes that follow the variable-length size at `at`. Return None if some are missing."""
    size = 0
    for index, byte in enumerate(data[at : at + 5]):
        size |= (byte & 0x7F) << 7 * index
        if size > _PACKET_BYTES_MAX or index == 4:
            raise ValueError(_MALFORMED)
        if byte < 0x80:
            start = at + index + 1
            return slice(start, start + size) if start + size <= len(data) else None
    return None


def _string(text: str) -> bytes:
    data = text.encode()
    return len(data).to_bytes(2) + data


def _no_properties(version: Version) -> bytes:
    return b"\0" if version is Version.V5 else b""
