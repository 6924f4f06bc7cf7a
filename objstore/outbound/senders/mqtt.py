"""The MQTT sender, with QoS 1 or 2."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from contextlib import AsyncExitStack
from typing import Final

from objstore.lazy_imports import aiomqtt
from objstore.model.targets import Target
from objstore.outbound.senders.sender import Message, Sender
from objstore.tasks import gather

__all__ = ["SENDER"]


class MqttSender(Sender):
    """Publishes in a clean session: the change log, not the session, remembers what is unacknowledged."""

    def __init__(self, target: Target) -> None:
        super().__init__(target)
        self._stack = AsyncExitStack()

    async def connect(self) -> None:
        username, password = self.login()
        tls = self.tls("mqtts")
        self._client = aiomqtt.Client(
            self.url.hostname or "",
            self.url.port or (1883 if tls is None else 8883),
            username=username,
            password=password,
            tls_context=tls,
            timeout=self.timeout_s,
        )
        self._client.pending_calls_threshold = sys.maxsize
        # Otherwise asyncio logs each lost connection as an exception that was never retrieved.
        self._client._disconnected.add_done_callback(  # noqa: SLF001 - the library has no hook
            lambda lost: lost.cancelled() or lost.exception()
        )
        await self._stack.enter_async_context(self._client)

    async def send(self, messages: Sequence[Message]) -> None:
        topic, qos = self.target.option("topic"), int(self.target.option("qos"))
        publishes = [self._client.publish(topic, one.body, qos) for one in messages]
        await gather(publishes, cancel_on_error=False)

    async def close(self) -> None:
        await self._stack.aclose()


SENDER: Final = MqttSender
