"""The AMQP 0-9-1 sender: persistent messages with publisher confirms."""

from __future__ import annotations

import logging
import ssl
from collections.abc import Sequence
from typing import Any, Final
from urllib.parse import quote

import msgspec

from objstore.model.targets import Target
from objstore.outbound.senders.sender import Message, Sender
from objstore.runtime.lazy_imports import aio_pika
from objstore.runtime.tasks import gather

__all__ = ["SENDER"]

for _library in ("aio_pika", "aiormq"):  # They log each error that they also raise.
    logging.getLogger(_library).setLevel(logging.CRITICAL)


class AmqpSender(Sender):
    """Publishes on one channel."""

    def __init__(self, target: Target) -> None:
        super().__init__(target)
        if not target.flag("mandatory"):
            self.caveat = (
                "with mandatory=off, the broker acknowledges and drops events that reach no queue"
            )

    async def connect(self) -> None:
        target = self.target
        login = ":".join(quote(part or "guest", safe="") for part in self.login())
        url = self.url._replace(netloc=f"{login}@{target.hosts}", query="").geturl()
        try:
            connection = await aio_pika.connect(url, ssl_context=self.tls("amqps"))
        except aio_pika.exceptions.AMQPConnectionError as error:
            if isinstance(
                error.__cause__, ssl.SSLError
            ):  # The wrapper reports its code as an errno.
                raise error.__cause__ from None
            raise
        except aio_pika.exceptions.InvalidFrameError as error:
            if "Connection.OpenOk" not in str(error):
                raise
            raise ConnectionError(
                "the virtual host does not exist, or the user may not use it"
            ) from error
        self._stack.push_async_callback(connection.close)
        channel = await connection.channel(publisher_confirms=True, on_return_raises=True)
        name, kind = target.option("exchange"), target.option("exchange_type")
        if not name:
            self._exchange = channel.default_exchange
        elif kind:
            durable = target.flag("durable")
            self._exchange = await channel.declare_exchange(name, kind, durable=durable)
        else:
            self._exchange = await channel.get_exchange(name)

    async def send(self, messages: Sequence[Message]) -> None:
        key, mandatory = self.target.option("routing_key"), self.target.flag("mandatory")
        try:
            await gather(
                [
                    self._exchange.publish(self._encoded(one), key, mandatory=mandatory)
                    for one in messages
                ],
                cancel_on_error=False,
            )
        except aio_pika.exceptions.PublishError as error:
            raise ConnectionError(f"no queue is bound to the routing key {key!r}") from error
        except aio_pika.exceptions.DeliveryError as error:
            raise ConnectionError("the broker rejected the event; its queue may be full") from error

    def _encoded(self, message: Message) -> aio_pika.Message:
        headers: dict[str, Any] = {}
        if message.key and self.target.option("format") == "minio":
            headers["minio-bucket"] = message.key.partition("/")[0]
            headers["minio-event"] = msgspec.json.decode(message.body)["EventName"]
        return aio_pika.Message(
            message.body,
            headers=headers,
            content_type="application/json",
            delivery_mode=aio_pika.DeliveryMode.PERSISTENT,
        )


SENDER: Final = AmqpSender
