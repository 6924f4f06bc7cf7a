"""The MQTT sender, with QoS 1 or 2. It prefers MQTT 5, whose acknowledgements can report that the broker dropped a message.

It uses no client library: paho-mqtt and aiomqtt discard the reason code of PUBREC, and ignore the broker's Receive Maximum.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Sequence
from itertools import count
from typing import Final, cast

from objstore.outbound import mqtt_packets as packets
from objstore.outbound.mqtt_packets import Kind, Version
from objstore.outbound.senders.sender import Message, Sender
from objstore.runtime.tasks import gather

__all__ = ["SENDER"]

_VERSIONS: Final = (Version.V5, Version.V5, Version.V3_1_1, Version.V3_1)
"""Some old brokers close the connection without a reason. MQTT 5 is tried twice, so that one lost connection is no downgrade."""
_VERSION_ERRORS: Final = frozenset({1, 0x81, 0x82, 0x84})
_FIRST_FAILURE: Final = 0x80
_IN_FLIGHT_MAX: Final = 100


class _Connection(asyncio.Protocol):
    """Matches a broker's responses to requests, by their kind and packet ID."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._buffer = bytearray()
        self._waiting: dict[tuple[Kind, bytes], asyncio.Future[bytes | None]] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._problem = ""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)

    async def exchange(self, request: bytes, expected: Kind, packet_id: bytes = b"") -> bytes:
        """Return the body of the response. Raises `ConnectionError`."""
        if not self._problem:
            response: asyncio.Future[bytes | None] = self._loop.create_future()
            self._waiting[expected, packet_id] = response
            self._transport.write(request)
            if body := await response:
                return body
        raise ConnectionError(self._problem)

    def ping_every(self, interval_s: float) -> None:
        def ping() -> None:
            self._transport.write(packets.packet(Kind.PINGREQ))
            self.ping_every(interval_s)

        if interval_s and not self._problem:
            self._timer = self._loop.call_later(interval_s, ping)

    def data_received(self, data: bytes) -> None:
        self._buffer += data
        try:
            while found := packets.take_packet(self._buffer):
                kind, body = found
                if kind is Kind.DISCONNECT:
                    self.close(
                        f"the broker disconnected: {packets.reason_text(int.from_bytes(body[:1]))}"
                    )
                elif len(body) >= 2:
                    response = self._waiting.pop(
                        (kind, b"" if kind is Kind.CONNACK else body[:2]), None
                    )
                    if response is not None and not response.done():
                        response.set_result(body)
        except ValueError as error:
            self.close(str(error))

    def connection_lost(self, _error: Exception | None) -> None:
        self.close("the broker closed the connection")

    def disconnect(self) -> None:
        if not self._problem and not self._transport.is_closing():
            self._transport.write(packets.packet(Kind.DISCONNECT))
        self.close()

    def close(self, problem: str = "the connection was closed") -> None:
        if self._problem:
            return
        self._problem = problem
        self._transport.abort()
        if self._timer is not None:
            self._timer.cancel()
        for response in self._waiting.values():
            if not response.done():
                response.set_result(None)


class MqttSender(Sender):
    """Publishes in a clean session: the change log, not the session, remembers what is unacknowledged."""

    _connection: _Connection

    async def connect(self) -> None:
        connack = await self._negotiate()
        if connack[1]:
            raise ConnectionError(
                f"the broker rejected the login: {packets.reason_text(connack[1])}"
            )
        if self._version is not Version.V5:
            self.caveat = (
                f"{self.target.hosts} does not support MQTT 5, so it also acknowledges events that it drops, "
                "such as those that the user may not publish; check with a subscriber that events arrive"
            )
        self._limits = packets.limits_of(connack)
        self._topic = self.target.option("topic")
        self._qos = min(int(self.target.option("qos")), self._limits.qos)
        if not self._qos:
            raise ConnectionError("the broker allows only QoS 0, which has no acknowledgements")
        self._slots = asyncio.Semaphore(min(self._limits.in_flight, _IN_FLIGHT_MAX))
        self._ids = ((number % 65535 + 1).to_bytes(2) for number in count())
        self._used_ids: set[bytes] = set()
        self._connection.ping_every(self._limits.keep_alive_s / 2)

    async def send(self, messages: Sequence[Message]) -> None:
        await gather(map(self._publish, messages), cancel_on_error=False)

    async def close(self) -> None:
        if hasattr(self, "_connection"):
            self._connection.disconnect()

    async def _negotiate(self) -> bytes:
        """Connect with the newest version that the broker speaks, and return its CONNACK."""
        tls = self.tls("mqtts")
        address = self.url.hostname or "", self.url.port or (1883 if tls is None else 8883)
        failure = ConnectionError("the broker supports neither MQTT 5 nor MQTT 3")
        for version in _VERSIONS:
            _, self._connection = await asyncio.get_running_loop().create_connection(
                _Connection, *address, ssl=tls
            )
            request = packets.connect(version, f"objstore{secrets.token_hex(7)}", *self.login())
            try:
                connack = await self._connection.exchange(request, Kind.CONNACK)
            except ConnectionError as error:
                failure = error
                continue
            is_older = version is Version.V5 and len(connack) == 2 and connack[1] < _FIRST_FAILURE
            if connack[1] not in _VERSION_ERRORS and not is_older:
                self._version = version
                return connack
            self._connection.close()
        raise failure

    async def _publish(self, message: Message) -> None:
        async with self._slots:
            packet_id = next(one for one in self._ids if one not in self._used_ids)
            request = packets.publish(
                self._version, self._topic, self._qos, packet_id, message.body
            )
            if len(request) > self._limits.packet_bytes:
                raise ConnectionError(
                    f"the event exceeds the broker's limit of {self._limits.packet_bytes} bytes"
                )
            self._used_ids.add(packet_id)
            if self._qos == 1:
                await self._confirm(request, Kind.PUBACK, packet_id)
            else:
                await self._confirm(request, Kind.PUBREC, packet_id)
                await self._confirm(packets.packet(Kind.PUBREL, packet_id), Kind.PUBCOMP, packet_id)
            self._used_ids.remove(packet_id)
        message.is_sent = True

    async def _confirm(self, request: bytes, expected: Kind, packet_id: bytes) -> None:
        response = await self._connection.exchange(request, expected, packet_id)
        if (reason := int.from_bytes(response[2:3])) >= _FIRST_FAILURE:
            raise ConnectionError(f"the broker rejected the event: {packets.reason_text(reason)}")


SENDER: Final = MqttSender
