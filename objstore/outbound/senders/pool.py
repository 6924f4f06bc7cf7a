"""Connections to event targets: opened on demand, shared by all buckets, and replaced after an error or a changed definition."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Final, cast
from urllib.parse import urlsplit

import structlog

from objstore.model.targets import KINDS, Target
from objstore.outbound.errors import OutboundError, transport_error
from objstore.outbound.senders.sender import Message, Sender
from objstore.runtime.lazy_imports import load

__all__ = ["SenderPool", "send_once"]

_LIBRARIES: Final = {
    "amqp": ("aio_pika",),
    "kafka": ("aiokafka",),
    "nats": ("nats",),
    "redis": ("redis.asyncio",),
}
_CLOSE_S: Final = 2.0

_log = structlog.get_logger("objstore.targets")


class SenderPool:
    """One sender for each target. Use from one event loop."""

    def __init__(self) -> None:
        self._senders: dict[str, Sender] = {}
        self._connecting: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def send(self, target: Target, messages: Sequence[Message]) -> None:
        """Deliver messages in order for each key, and mark them as sent. Raises `OutboundError`."""
        sender = self._senders.get(target.name)
        if sender is not None and sender.target == target:
            # The target may have dropped an idle connection, which is no reason to report a failure.
            try:
                return await self._send(sender, messages)
            except OutboundError as error:
                if error.status:
                    raise
            messages = [message for message in messages if not message.is_sent]
        return await self._send(await self._connected(target), messages)

    async def drop(self, name: str) -> None:
        if sender := self._senders.pop(name, None):
            await _close(sender)

    async def close(self) -> None:
        await asyncio.gather(*map(self.drop, list(self._senders)))

    async def _connected(self, target: Target) -> Sender:
        async with self._connecting[target.name]:
            sender = self._senders.get(target.name)
            if sender is None or sender.target != target:
                await self.drop(target.name)
                sender = self._senders[target.name] = await _connect(target)
                if sender.caveat:
                    _log.warning("target_may_drop_events", target=target.name, cause=sender.caveat)
            return sender

    async def _send(self, sender: Sender, messages: Sequence[Message]) -> None:
        try:
            await _deliver(sender, messages)
        except OutboundError as error:
            # An HTTP error concerns one request, and other buckets may still be using the sender.
            if not error.status and self._senders.get(sender.target.name) is sender:
                await self.drop(sender.target.name)
            raise


async def send_once(target: Target, messages: Sequence[Message] = ()) -> str:
    """Connect, send the messages if there are any, and disconnect. Return the sender's caveat. Raises `OutboundError`."""
    sender = await _connect(target)
    try:
        if messages:
            await _deliver(sender, messages)
    finally:
        await _close(sender)
    return sender.caveat


async def _deliver(sender: Sender, messages: Sequence[Message]) -> None:
    with _explained(sender.target):
        for wave in [messages] if sender.is_ordered else _waves(messages):
            async with asyncio.timeout(sender.deadline_s()):
                await sender.send(wave)
            for message in wave:
                message.is_sent = True


def _waves(messages: Sequence[Message]) -> list[list[Message]]:
    """Split messages into groups with distinct keys. A key's next message is sent after the previous one was acknowledged."""
    if len({message.key for message in messages}) == len(messages):
        return [list(messages)] if messages else []
    waves: list[list[Message]] = []
    counts: dict[str, int] = {}
    for message in messages:
        count = counts.get(message.key, 0)
        counts[message.key] = count + 1
        if count == len(waves):
            waves.append([])
        waves[count].append(message)
    return waves


async def _connect(target: Target) -> Sender:
    try:  # in a thread, because a client library takes up to 0.5 seconds to import
        for name in (*_LIBRARIES.get(target.kind, ()), f"{__package__}.{target.kind}"):
            module = await asyncio.to_thread(load, name)
    except ImportError as error:
        cause = f"the client library is missing ({error.name}); run pip install 'objstore[{target.kind}]' on every node"
        raise OutboundError(cause, retryable=False) from error
    sender = cast("Sender", module.SENDER(target))
    try:
        with _explained(target):
            async with asyncio.timeout(sender.timeout_s):
                await sender.connect()
    except BaseException:
        await _close(sender)
        raise
    return sender


async def _close(sender: Sender) -> None:
    with suppress(Exception):  # The connection may be broken already.
        async with asyncio.timeout(_CLOSE_S):
            await sender.close()


@contextmanager
def _explained(target: Target) -> Iterator[None]:
    """Convert the exceptions of all client libraries to `OutboundError`."""
    try:
        yield
    except asyncio.CancelledError as error:
        task = asyncio.current_task()
        if task is None or task.cancelling():
            raise
        # Libraries cancel pending acknowledgements when their connection closes.
        raise OutboundError(f"{target.hosts} closed the connection", retryable=True) from error
    except Exception as raised:
        cause: BaseException = raised
        while isinstance(cause, ExceptionGroup):
            cause = cause.exceptions[0]
        if isinstance(cause, OutboundError):
            raise cause from None
        if isinstance(cause, TimeoutError) or (isinstance(cause, OSError) and cause.errno):
            raise transport_error(cause, target.hosts) from raised
        text = _redacted(str(cause) or type(cause).__name__, target)[:300]
        raise OutboundError(f"{target.hosts}: {text}", retryable=True) from raised


def _redacted(text: str, target: Target) -> str:
    secrets = [target.option(one.name) for one in KINDS[target.kind].options if one.is_secret]
    for secret in filter(None, [*secrets, urlsplit(target.url).password]):
        text = text.replace(secret, "***")
    return text
