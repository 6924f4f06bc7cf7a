"""The NATS sender. JetStream acknowledges each stored message; core NATS only confirms that the server has received it."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from itertools import count
from typing import Final

import msgspec

from objstore.model.targets import Target
from objstore.outbound.senders.sender import Message, Sender
from objstore.runtime.lazy_imports import nats

__all__ = ["SENDER"]

_decode: Final = msgspec.json.Decoder().decode


class _Acknowledgements:
    """The outstanding acknowledgements of one `send`."""

    def __init__(self, left: int) -> None:
        self.left = left
        self.problem = ""
        self.done = asyncio.Event()

    def fail(self, problem: str) -> None:
        self.problem = problem
        self.done.set()


class NatsSender(Sender):
    """Publishes all messages, then waits for their acknowledgements."""

    def __init__(self, target: Target) -> None:
        super().__init__(target)
        self.is_ordered = not target.flag("jetstream")
        if self.is_ordered:
            self.caveat = (
                "with jetstream=off, NATS acknowledges and drops events that have no subscriber"
            )
        self._subject = target.option("subject")
        self._client = nats.aio.client.Client()
        self._error: Exception | None = None
        self._numbers = count()
        self._pending: dict[str, _Acknowledgements] = {}
        """By reply subject."""

    async def connect(self) -> None:
        user, password = self.login()
        token = self.target.option("token") or (None if password else user)
        try:
            await self._client.connect(
                f"{self.url.scheme}://{self.target.hosts}{'' if self.url.port else ':4222'}",
                user=user if password else None,
                password=password,
                token=token,
                tls=self.tls("tls"),
                allow_reconnect=False,
                max_reconnect_attempts=1,
                reconnect_time_wait=0,
                connect_timeout=self.timeout_s,
                error_cb=self._on_error,
                closed_cb=self._on_close,
            )
        except Exception as error:  # noqa: BLE001 - the callback has the cause of a general error
            raise self._error or error from None
        self._error = None
        self._inbox = self._client.new_inbox()
        if not self.is_ordered:
            await self._client.subscribe(f"{self._inbox}.*", cb=self._on_reply)

    async def send(self, messages: Sequence[Message]) -> None:
        if self.is_ordered:
            for message in messages:
                await self._client.publish(self._subject, message.body)
            # The client sends a ping ahead of its buffered messages, so only the second one is sure to follow them.
            for _ in range(2):
                await self._client.flush(self.timeout_s)
            if self._error is not None:
                raise self._error
            return
        reply = f"{self._inbox}.{next(self._numbers)}"
        waiting = self._pending[reply] = _Acknowledgements(len(messages))
        try:
            for message in messages:
                await self._client.publish(self._subject, message.body, reply)
            await waiting.done.wait()
        finally:
            del self._pending[reply]
        if waiting.problem:
            raise ConnectionError(waiting.problem)

    async def close(self) -> None:
        await self._client.close()

    async def _on_reply(self, reply: nats.aio.msg.Msg) -> None:
        waiting = self._pending.get(reply.subject)
        if waiting is None:
            return
        response = _decode(reply.data) if reply.data else {}
        if "error" in response:
            waiting.fail(f"JetStream rejected the event: {response['error'].get('description')}")
        elif "seq" not in response:
            waiting.fail(
                f"no JetStream stream stores {self._subject}; create one, or set jetstream=off"
            )
        else:
            waiting.left -= 1
            if not waiting.left:
                waiting.done.set()

    async def _on_error(self, error: Exception) -> None:
        self._error = error
        for waiting in self._pending.values():
            waiting.fail(str(error))

    async def _on_close(self) -> None:
        await self._on_error(self._error or ConnectionError("the connection was closed"))


SENDER: Final = NatsSender
