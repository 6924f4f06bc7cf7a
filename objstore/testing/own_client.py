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
    """The kit's internal connection to a server, with the root keys. An unexpected error response raises `ValueError`."""

    def __init__(self, server: Endpoint) -> None:
        authority = None if server.tls is None else str(server.tls.authority)
        super().__init__(
            "127.0.0.1", server.port, server.access_key, server.secret_key, authority=authority
        )

    def ask(
        self, call: RawCall, *, refusals: Iterable[str] = (), at: datetime | None = None
    ) -> RawAnswer:
        """Sign and send a call, and return the response. `at` is the date of the signature, by default now.

        An error response raises `ValueError`, unless its S3 error code is in `refusals`.
        """
        signed = self.signed(call, at=at, unsigned=[(OWN_HEADER, "1")])
        response = self.send(signed)
        _raise_for_error(call, response, expected_codes=refusals)
        return response

    def upload(self, call: RawCall, body: SupportsRead[bytes]) -> None:
        """Sign and send a call with a streamed body, which is not signed. Raises `ValueError` for an error response."""
        signed = self.signed(call, payload="UNSIGNED-PAYLOAD", unsigned=[(OWN_HEADER, "1")])
        response = self.send_stream(signed, body)
        _raise_for_error(call, response, expected_codes=())


def _raise_for_error(call: RawCall, response: RawAnswer, *, expected_codes: Iterable[str]) -> None:
    """Raise `ValueError` if the response is an error or a redirect, unless its S3 error code is expected."""
    if response.status >= 300 and response.code not in expected_codes:
        raise ValueError(f"{call.method} {call.path} failed: {response.status} {response.code}")
