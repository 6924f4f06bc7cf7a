"""A fast Signature Version 4 signer for one client.

The signing key is cached for its day, and the date for its second. The signature covers the host, the payload hash, the date, any
session token and the request's `signed_headers`.
"""

from __future__ import annotations

import hmac
from typing import Final

import msgspec

from objstore.bench.request import Headers, Request
from objstore.config.settings import Secret
from objstore.model.instant import Clock
from objstore.s3.signature import derive_signing_key
from objstore.s3.signature.canonical import hash_of_text
from objstore.s3.signature.timestamps import format_basic

__all__ = ["Credentials", "Signer"]

_DATE_GOOD_FOR_S: Final = 1.0
"""A signature's timestamp has whole seconds, so it is reused for one."""
_HEAD: Final = (
    b"%b %b HTTP/1.1\r\n%b\r\n"
    b"authorization: AWS4-HMAC-SHA256 Credential=%b, SignedHeaders=%b, Signature=%b\r\n"
    b"user-agent: objstore-bench\r\n%b%b\r\n"
)


class Credentials(msgspec.Struct, frozen=True):
    """A key pair, the region it signs for, and the session token of temporary keys."""

    access_key: str
    secret_key: Secret
    region: str
    token: str = ""


class Signer:
    """Renders signed request heads for one host."""

    def __init__(self, credentials: Credentials, host: bytes, clock: Clock) -> None:
        self._credentials = credentials
        self._host = host
        self._clock = clock
        self._good_until_s = float("-inf")
        self._day = b""
        self._key = b""
        self._string_prefix = b""
        self._credential = b""
        self._common: Headers = ()

    def head(self, request: Request, now_s: float) -> bytes:
        """Return the whole signed head. `now_s` is a monotonic reading that the caller has anyway."""
        if now_s >= self._good_until_s:
            self._renew(now_s)
        payload = (b"x-amz-content-sha256", request.payload_hash)
        headers = sorted((*self._common, payload, *request.signed_headers))
        names = b";".join([name for name, _ in headers])
        canonical = b"%b\n%b\n%b\n%b\n\n%b\n%b" % (
            request.method,
            request.path,
            request.query,
            b"\n".join(map(b":".join, headers)),
            names,
            request.payload_hash,
        )
        signature = hmac.digest(self._key, self._string_prefix + hash_of_text(canonical), "sha256")
        length = len(request.body)
        has_length = length or request.method in (b"PUT", b"POST")
        return _HEAD % (
            request.method,
            b"%b?%b" % (request.path, request.query) if request.query else request.path,
            b"\r\n".join(map(b": ".join, headers)),
            self._credential,
            names,
            signature.hex().encode(),
            b"content-length: %d\r\n" % length if has_length else b"",
            request.headers,
        )

    def _renew(self, now_s: float) -> None:
        """Recompute the parts of a signature that depend on the time, and the signing key if the day has changed."""
        moment = format_basic(self._clock.now())
        self._good_until_s = now_s + _DATE_GOOD_FOR_S
        credentials = self._credentials
        if moment[:8] != self._day:
            self._day = moment[:8]
            self._key = derive_signing_key(
                credentials.secret_key.reveal(),
                date=self._day.decode(),
                region=credentials.region,
            )
        scope = b"%b/%b/s3/aws4_request" % (self._day, credentials.region.encode())
        self._string_prefix = b"AWS4-HMAC-SHA256\n%b\n%b\n" % (moment, scope)
        self._credential = b"%b/%b" % (credentials.access_key.encode(), scope)
        self._common = ((b"host", self._host), (b"x-amz-date", moment))
        if credentials.token:
            self._common += ((b"x-amz-security-token", credentials.token.encode()),)
