"""The Redis sender: a stream, or MinIO's `namespace` hash or `access` list."""

from __future__ import annotations

import ssl
from collections.abc import Sequence
from typing import Final

from objstore.outbound.senders.sender import Message, Sender
from objstore.runtime.lazy_imports import redis

__all__ = ["SENDER"]


class RedisSender(Sender):
    """Writes the messages of a call in one transaction."""

    is_ordered = True

    async def connect(self) -> None:
        username, password = self.login()
        self._client = redis.asyncio.Redis(
            host=self.url.hostname or "",
            port=self.url.port or 6379,
            db=int(self.url.path.strip("/") or 0),
            username=username,
            password=password,
            ssl=self.url.scheme == "rediss",
            ssl_check_hostname=True,
            socket_timeout=self.timeout_s,
            max_connections=2**31,
            retry=redis.asyncio.retry.Retry(redis.backoff.NoBackoff(), 0),
            protocol=2,
        )
        if tls := self.tls("rediss"):
            self._client.connection_pool.connection_class = _connection_class(tls)
        self._stack.push_async_callback(self._client.aclose)
        await self._client.ping()

    async def send(self, messages: Sequence[Message]) -> None:
        key, layout = self.target.option("key"), self.target.option("layout")
        length = int(self.target.option("max_length") or 0) or None
        commands = self._client.pipeline(transaction=True)
        for message in messages:
            if layout == "stream":
                commands.xadd(key, {"key": message.key, "event": message.body}, maxlen=length)
            elif not message.key and layout == "access":
                commands.ping()  # MinIO's list has no place for a test event.
            elif layout == "access":
                time = message.time.encode()
                commands.rpush(key, b'[{"Event":[%b],"EventTime":"%b"}]' % (message.record, time))
            elif message.is_removal or not message.key:  # A test proves that the hash is writable.
                commands.hdel(key, message.key)
            else:
                commands.hset(key, mapping={message.key: b'{"Records":[%b]}' % message.record})
        await commands.execute()


def _connection_class(tls: ssl.SSLContext) -> type[redis.asyncio.SSLConnection]:
    """The library has no parameter for a TLS context."""

    class Connection(redis.asyncio.SSLConnection):
        def _connection_arguments(self) -> dict[str, object]:
            return {"host": self.host, "port": self.port, "ssl": tls}

    return Connection


SENDER: Final = RedisSender
