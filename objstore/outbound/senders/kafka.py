"""The Kafka sender. All in-sync replicas acknowledge, and `BUCKET/KEY` selects the topic's partition."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from contextvars import ContextVar
from typing import Final

from objstore.outbound.senders.sender import Message, Sender
from objstore.runtime.lazy_imports import aiokafka
from objstore.runtime.tasks import gather

__all__ = ["SENDER"]

_TEST_KEY: Final = b"s3:TestEvent"
"""A compacted topic rejects messages without a key."""
_logged_error: Final = ContextVar[Exception | None]("kafka_error", default=None)


class _ErrorCapture(logging.Handler):
    """Keeps the cause of a failed connection, which the library only logs. Its many other messages are dropped."""

    def emit(self, record: logging.LogRecord) -> None:
        for argument in record.args or ():
            if isinstance(argument, Exception):
                _logged_error.set(argument)


_library_log: Final = logging.getLogger("aiokafka")
_library_log.setLevel(logging.WARNING)
_library_log.addHandler(_ErrorCapture())
_library_log.propagate = False


class KafkaSender(Sender):
    """Publishes through one producer."""

    async def connect(self) -> None:
        username, password = self.login()
        tls = self.tls("kafkas")
        self._producer = aiokafka.AIOKafkaProducer(
            bootstrap_servers=self.target.hosts.split(","),
            client_id="objstore",
            acks="all",
            request_timeout_ms=1000 * self.timeout_s,
            security_protocol=("SASL_" if username else "") + ("SSL" if tls else "PLAINTEXT"),
            ssl_context=tls,
            sasl_mechanism=self.target.option("sasl_mechanism"),
            sasl_plain_username=username,
            sasl_plain_password=password,
        )
        self._stack.push_async_callback(self._stop)
        _logged_error.set(None)
        try:
            await self._producer.start()
        except aiokafka.errors.KafkaConnectionError as error:
            raise _logged_error.get() or error from None

    async def send(self, messages: Sequence[Message]) -> None:
        topic = self.target.option("topic")
        try:
            pending = [
                await self._producer.send(topic, message.body, message.key.encode() or _TEST_KEY)
                for message in messages
            ]
        except aiokafka.errors.UnknownTopicOrPartitionError as error:
            raise ConnectionError(f"the topic {topic} does not exist") from error
        await gather(pending, cancel_on_error=False)

    def deadline_s(self) -> float:
        """The library looks for a missing topic until the timeout, and then reports it."""
        return self.timeout_s + 2

    async def _stop(self) -> None:
        try:
            await self._producer.stop()
        finally:  # `stop` waits for unsent messages, and is cancelled if the broker is down.
            await self._producer._sender.close()  # noqa: SLF001 - no public call abandons them
            await self._producer.client.close()


SENDER: Final = KafkaSender
