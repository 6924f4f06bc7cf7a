"""The interface of a connection to an event target, and helpers for its implementations."""

from __future__ import annotations

import ssl
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import AsyncExitStack
from urllib.parse import unquote, urlsplit

import msgspec

from objstore.model.targets import Target
from objstore.outbound.tls import client_context

__all__ = ["Message", "Sender"]


class Message(msgspec.Struct, gc=False):
    """One event, encoded for its target."""

    key: str
    """`BUCKET/KEY`, which defines the order of delivery. Empty for a test event."""
    body: bytes
    record: bytes = b""
    """The element of `Records` in the body."""
    time: str = ""
    is_removal: bool = False
    is_sent: bool = False
    """Set once the target has acknowledged the message."""


class Sender(ABC):
    """A connection to one target. It never reconnects: after any error, the caller closes it and makes another."""

    is_ordered = False
    """Whether the target stores the messages of one `send` in order, and never one after a failed one."""
    caveat = ""
    """Set by `connect` if an acknowledgement of this target means less than the operator would expect."""

    def __init__(self, target: Target) -> None:
        self.target = target
        self.url = urlsplit(target.url)
        self.timeout_s = int(target.option("timeout"))
        self._stack = AsyncExitStack()
        """The resources that `connect` has opened, unless the sender overrides `close`."""

    @abstractmethod
    async def connect(self) -> None: ...

    @abstractmethod
    async def send(self, messages: Sequence[Message]) -> None:
        """Return when the target has acknowledged all messages. Unless `is_ordered`, their keys are distinct.

        Calls can overlap. Any exception means that some messages may be missing.
        """

    async def close(self) -> None:
        """Release the connection, also after a failed `connect`."""
        await self._stack.aclose()

    def deadline_s(self) -> float | None:
        """Return the time limit of a `send`, or None if the sender enforces its own."""
        return self.timeout_s

    def login(self) -> tuple[str | None, str | None]:
        """Return the user name and the password, from the options or else from the URL."""
        return (
            self.target.option("username") or unquote(self.url.username or "") or None,
            self.target.option("password") or unquote(self.url.password or "") or None,
        )

    def tls(self, scheme: str) -> ssl.SSLContext | None:
        """Return a verifying TLS context if the URL has this scheme."""
        if self.url.scheme != scheme:
            return None
        return client_context(ca_pem=self.target.option("ca"))
