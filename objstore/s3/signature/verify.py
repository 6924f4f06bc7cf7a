"""SigV4 signature comparison, shared by Authorization headers and presigned URLs.

The comparison takes constant time (s3 rule 2.1.5). It first uses the path as sent, which is what SDKs sign. After a mismatch it
is retried with the canonical path (2.2.3) and with the host as the client may have known it (2.2.6). The error shows what the
server computed, but never the correct signature. A signing key is cached only after it has verified a signature.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterable
from hashlib import sha256
from hmac import compare_digest
from itertools import product
from operator import itemgetter
from typing import Final

import msgspec

from objstore.model.errors import (
    AccessDenied,
    InvalidAccessKeyId,
    RequestTimeTooSkewed,
    SignatureDoesNotMatch,
)
from objstore.model.instant import Instant
from objstore.model.limits import CLOCK_SKEW_MS_MAX
from objstore.policy.source_ip import PROXY_HEADERS
from objstore.s3.errors import error_code
from objstore.s3.signature.canonical import (
    SignedHeaders,
    SignedParts,
    canonical_path,
    canonical_request,
    query_pairs,
)
from objstore.s3.signature.keys import CredentialSource, SigningKey, SigningKeyCache
from objstore.s3.signature.outcome import RegionPolicy
from objstore.s3.signature.scope import Scope
from objstore.s3.signature.timestamps import format_basic, format_extended

__all__ = [
    "Claim",
    "Trust",
    "check_all_signed",
    "check_request_time",
    "signature_mismatch",
    "string_to_sign",
    "verify",
]

ALGORITHM: Final = b"AWS4-HMAC-SHA256"
_DEFAULT_PORTS: Final = (b":80", b":443")
_PORT: Final = re.compile(rb":[0-9]*\Z")
_CODINGS: Final = (b"identity", b"gzip")
"""What Go's SDK, and what is built on it, signs as Accept-Encoding. Proxies write that header anew; no answer depends on it."""
_HARMLESS: Final = re.compile(
    rb"x-amz-(?:(?:cf|sdk|checksum)-.*|user-agent|api-version|te|request-id|date|content-sha256|security-token)"
)
"""Headers that have no effect, that only add a check, or that are verified in another way."""
_PROXY_ADVICE: Final = (
    "The request came through a proxy: configure it to forward the Host header unchanged (nginx: proxy_set_header Host "
    "$http_host), or set the URL that clients use: `serve --public-url URL`."
)


class Trust(msgspec.Struct, frozen=True):
    """What a gateway verifies against: the users' keys, derived keys, its region and its public host."""

    credentials: CredentialSource
    keys: SigningKeyCache
    region: RegionPolicy = RegionPolicy()
    public_host: bytes = b""
    """What clients of a proxy sign, whatever host the proxy sends; empty where nobody said."""
    is_lenient: bool = False
    """MinIO's dialect: harmless headers need no signature, and a request without a body needs no payload hash."""
    authorizations: dict[bytes, tuple[Scope, SignedHeaders]] = msgspec.field(default_factory=dict)
    """Parsed Authorization headers, by their text up to the signature. An entry holds no key and grants nothing."""


class Claim(msgspec.Struct, frozen=True, gc=False):
    """What a request says about its own signature; nothing of it is believed yet."""

    scope: Scope
    timestamp: bytes
    signed: SignedHeaders
    payload_line: bytes
    canonical_query: bytes
    signature: bytes


def check_all_signed(
    headers: Iterable[bytes], signed: Container[bytes], *, is_lenient: bool = False
) -> None:
    """Raise `AccessDenied` for an unsigned `host`, `x-amz-*` or `x-tigris-*` header (2.2.6, 2.2.7, 2.3.7)."""
    unsigned = [] if b"host" in signed else [b"host"]
    for name in headers:
        if name not in signed and name.startswith((b"x-amz-", b"x-tigris-")):
            unsigned.append(name)  # noqa: PERF401 - a comprehension is a function call in Python 3.11
    if unsigned and is_lenient:
        unsigned = [name for name in unsigned if not _HARMLESS.fullmatch(name)]
    if unsigned:
        raise AccessDenied(
            "There were headers present in the request which were not signed",
            headers_not_signed=b", ".join(unsigned).decode("utf-8", "replace"),
        )


def check_request_time(signed_at: Instant | None, now: Instant) -> Instant:
    """Return the time of a request that is signed in a header. Raises if it is missing or skewed (s3 rule 2.2.11)."""
    if signed_at is None or signed_at < 0:
        raise AccessDenied("AWS authentication requires a valid Date or x-amz-date header")
    if abs(signed_at - now) > CLOCK_SKEW_MS_MAX:
        raise RequestTimeTooSkewed(
            request_time=format_basic(signed_at).decode("ascii"),
            server_time=format_extended(now),
            max_allowed_skew_milliseconds=CLOCK_SKEW_MS_MAX,
        )
    return signed_at


def string_to_sign(timestamp: bytes, scope: bytes, request: bytes) -> bytes:
    """Return the text whose HMAC is the signature (s3 rule 2.2.12)."""
    return b"\n".join((ALGORITHM, timestamp, scope, sha256(request).hexdigest().encode()))


def verify(
    parts: SignedParts, headers: dict[bytes, bytes], claim: Claim, trust: Trust
) -> SigningKey:
    """Return the signing key if the claim holds.

    Raises `InvalidAccessKeyId` for an unknown key and `SignatureDoesNotMatch` for a wrong signature
    (s3 rule 2.2.15).
    """
    scope = claim.scope
    secret = trust.credentials.secret_of(scope.access_key)
    if secret is None:
        raise InvalidAccessKeyId(aws_access_key_id=scope.access_key)
    key = trust.keys.key_for(secret, date=scope.date, region=scope.region)
    signed = claim.signed
    request = canonical_request(
        parts.method,
        parts.raw_path,
        claim.canonical_query,
        signed.lines(headers),
        signed.text,
        claim.payload_line,
    )
    expected = key.sign(string_to_sign(claim.timestamp, scope.text, request))
    matches = compare_digest(expected, claim.signature)
    if not matches and not _matches_otherwise(parts, headers, claim, key, trust):
        raise _mismatch(parts, headers, claim)
    if not key.is_cached:
        trust.keys.keep(key, secret=secret, date=scope.date, region=scope.region)
    return key


def _mismatch(
    parts: SignedParts, headers: dict[bytes, bytes], claim: Claim
) -> SignatureDoesNotMatch:
    request = _request(parts, canonical_path(parts.raw_path), claim.signed.lines(headers), claim)
    to_sign = string_to_sign(claim.timestamp, claim.scope.text, request)
    error = signature_mismatch(claim.signature, to_sign, claim.scope.access_key, request)
    if not PROXY_HEADERS.isdisjoint(headers):
        error.message = f"{error_code(error).message} {_PROXY_ADVICE}"
    return error


def _request(parts: SignedParts, path: bytes, lines: bytes, claim: Claim) -> bytes:
    return canonical_request(
        parts.method, path, claim.canonical_query, lines, claim.signed.text, claim.payload_line
    )


def _matches_otherwise(
    parts: SignedParts, headers: dict[bytes, bytes], claim: Claim, key: SigningKey, trust: Trust
) -> bool:
    """Try what honest clients sign where something on the way, or they themselves, wrote it differently.

    Whatever matches names the same object as the request that arrived: all spellings of its host are read alike, and the
    public host is path style.
    """
    hosts = _spellings(headers.get(b"host", b""))
    if trust.public_host and not parts.bucket_of_host:
        # With a bucket in the host that arrived, the path that was signed would name another object.
        hosts += _spellings(trust.public_host)
    codings = [headers.get(b"accept-encoding", b"")]
    if b"accept-encoding" in claim.signed.names:
        codings += _CODINGS
    claims = [claim]
    if b"&events=" in parts.query or parts.raw_path.startswith(b"/minio/admin/"):
        # `mc watch` and MinIO's admin clients repeat parameters, and sort them by name only.
        query = b"&".join(map(b"=".join, sorted(query_pairs(parts.query), key=itemgetter(0))))
        claims.append(msgspec.structs.replace(claim, canonical_query=query))
    # Some clients leave `=`, `:`, `@` and their like unescaped and sign what they send (2.2.3).
    paths = dict.fromkeys((canonical_path(parts.raw_path), parts.raw_path))
    for host, coding in product(dict.fromkeys(hosts), dict.fromkeys(codings)):
        written = {**headers, b"host": host, b"accept-encoding": coding}
        lines = claim.signed.lines(written)
        if any(_matches_a_path(parts, paths, lines, one, key) for one in claims):
            return True
    return False


def _matches_a_path(
    parts: SignedParts, paths: Iterable[bytes], lines: bytes, claim: Claim, key: SigningKey
) -> bool:
    for path in paths:
        to_sign = string_to_sign(
            claim.timestamp, claim.scope.text, _request(parts, path, lines, claim)
        )
        if compare_digest(key.sign(to_sign), claim.signature):
            return True
    return False


def _spellings(host: bytes) -> list[bytes]:
    """Return a host as it is, in lower case, and with and without a port that goes without saying."""
    plain = host.lower()
    port = _PORT.search(plain)
    if port is not None and port[0] not in _DEFAULT_PORTS:
        return [host, plain]
    name = plain if port is None else plain[: port.start()]
    return [host, name, *(name + default for default in _DEFAULT_PORTS)]


def signature_mismatch(
    provided: bytes, to_sign: bytes, access_key: str, request: bytes = b""
) -> SignatureDoesNotMatch:
    """Return the error that shows the client what the server computed (s3 rule 2.2.15)."""
    error = SignatureDoesNotMatch(
        aws_access_key_id=access_key,
        string_to_sign=to_sign.decode("utf-8", "replace"),
        signature_provided=provided.decode("utf-8", "replace"),
        string_to_sign_bytes=_spaced_hex(to_sign),
    )
    if request:
        error.detail["canonical_request"] = request.decode("utf-8", "replace")
        error.detail["canonical_request_bytes"] = _spaced_hex(request)
    return error


def _spaced_hex(text: bytes) -> str:
    return text.hex(" ").upper()
