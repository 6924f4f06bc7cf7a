"""Client-side SigV4 signing, for outbound requests, the command line and share links. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from objstore.model.instant import Instant
from objstore.s3.signature.canonical import canonical_request
from objstore.s3.signature.keys import TERMINAL, SigningKey, derive_signing_key
from objstore.s3.signature.timestamps import format_basic
from objstore.s3.signature.verify import string_to_sign

__all__ = ["ClientSigner"]


class ClientSigner:
    """Signs with one key, for one service and one point in time."""

    def __init__(
        self, access_key: str, secret: str, *, region: str, service: str, now: Instant
    ) -> None:
        self.timestamp = format_basic(now).decode("ascii")
        day = self.timestamp[:8]
        self._scope = f"{day}/{region}/{service}/{TERMINAL}"
        self._key = SigningKey(derive_signing_key(secret, date=day, region=region, service=service))
        self.credential = f"{access_key}/{self._scope}"

    def sign(self, request: bytes) -> str:
        text = string_to_sign(self.timestamp.encode(), self._scope.encode(), request)
        return self._key.sign(text).decode("ascii")

    def authorization(
        self, method: str, path: str, query: str, headers: Mapping[str, str], payload_hash: str
    ) -> str:
        """Return the Authorization header. The path and query must be canonical, and header names in lower case."""
        names = sorted(headers)
        lines = [b"%b:%b\n" % (n.encode(), b" ".join(headers[n].encode().split())) for n in names]
        signed = ";".join(names)
        request = canonical_request(
            method,
            path.encode(),
            query.encode(),
            b"".join(lines),
            signed.encode(),
            payload_hash.encode(),
        )
        return f"AWS4-HMAC-SHA256 Credential={self.credential}, SignedHeaders={signed}, Signature={self.sign(request)}"
