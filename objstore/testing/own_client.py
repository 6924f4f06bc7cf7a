"""The test kit's internal client. Its requests are not recorded, bypass fault injection, and carry their own time."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import TYPE_CHECKING

from objstore.testing.endpoint import OWN_HEADER, Endpoint
from objstore.testing.raw_client import RawAnswer, RawCall, RawClient

if TYPE_CHECKING:
    from _typeshed import SupportsRead

__all__ = ["OwnClient"]


class OwnClient(RawClient):
    """A connection of the kit to a server; what is refused raises `ValueError`."""

    def __init__(self, server: Endpoint) -> None:
        authority = None if server.tls is None else str(server.tls.authority)
        super().__init__(
            "127.0.0.1", server.port, server.access_key, server.secret_key, authority=authority
        )

    def ask(
        self, call: RawCall, *, refusals: Iterable[str] = (), at: datetime | None = None
    ) -> RawAnswer:
        """Send a call, signed at a time; `refusals` are codes of errors that are fine."""
        signed = self.signed(call, at=at, unsigned=[(OWN_HEADER, "1")])
        return _accepted(call, self.send(signed), refusals)

    def upload(self, call: RawCall, body: SupportsRead[bytes]) -> None:
        """Send a call with a body that is read piece by piece."""
        signed = self.signed(call, payload="UNSIGNED-PAYLOAD", unsigned=[(OWN_HEADER, "1")])
        _accepted(call, self.send_stream(signed, body), ())


def _accepted(call: RawCall, answer: RawAnswer, refusals: Iterable[str]) -> RawAnswer:
    if answer.status >= 300 and answer.code not in refusals:
        raise ValueError(f"{call.method} {call.path} failed: {answer.status} {answer.code}")
    return answer
