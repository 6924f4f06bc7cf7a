"""Client-side SigV4 signing, for the command line and for share links. Pure."""

from __future__ import annotations

from objstore.model.instant import Instant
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

    def sign(self, canonical_request: bytes) -> str:
        text = string_to_sign(self.timestamp.encode(), self._scope.encode(), canonical_request)
        return self._key.sign(text).decode("ascii")
