"""The AMQP 0-9-1 sender: persistent messages with publisher confirms."""

from __future__ import annotations

import logging
import ssl
from collections.abc import Sequence
from contextlib import AsyncExitStack
from typing import Final
from urllib.parse import quote

import aio_pika

from objstore.model.targets import Target
from objstore.outbound.senders.sender import Message, Sender, finish_all

__all__ = ["SENDER"]

for _library in ("aio_pika", "aiormq"):  # They log each error that they also raise.
    logging.getLogger(_library).setLevel(logging.CRITICAL)


class AmqpSender(Sender):
    """Publishes on one channel."""

    def __init__(self, target: Target) -> None:
        super().__init__(target)
        self._stack = AsyncExitStack()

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
            await finish_all(
                self._exchange.publish(_encoded(one), key, mandatory=mandatory) for one in messages
            )
        except aio_pika.exceptions.PublishError as error:
            raise ConnectionError(f"no queue is bound to the routing key {key!r}") from error

    async def close(self) -> None:
        await self._stack.aclose()


def _encoded(message: Message) -> aio_pika.Message:
    mode = aio_pika.DeliveryMode.PERSISTENT
    return aio_pika.Message(message.body, content_type="application/json", delivery_mode=mode)


SENDER: Final = AmqpSender
