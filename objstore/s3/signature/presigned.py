"""SigV4 in the query string: presigned URLs (s3 rules 2.3).

Each fault produces S3's exact error. A parameter may occur only once: a second `X-Amz-Signature`, in any spelling, is rejected.
"""

from __future__ import annotations

import re
from collections.abc import Container, Mapping
from typing import Final

from objstore.model.errors import (
    AccessDenied,
    AuthorizationQueryParametersError,
)
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.limits import CLOCK_SKEW_MS_MAX, PRESIGNED_EXPIRES_S_MAX
from objstore.s3.signature.canonical import (
    SIGNED_HEADERS,
    QueryPairs,
    SignedParts,
    canonical_query,
    decode_component,
)
from objstore.s3.signature.outcome import (
    UNSIGNED,
    Authenticated,
    Mechanism,
    Payload,
    parse_payload,
)
from objstore.s3.signature.scope import QUERY_BLAME, parse_scope
from objstore.s3.signature.timestamps import format_extended, parse_basic
from objstore.s3.signature.verify import (
    ALGORITHM,
    Claim,
    Trust,
    check_all_signed,
    verify,
)

__all__ = ["PARAMETERS", "PRESIGNED_MARKERS", "authenticate_presigned"]

_REQUIRED: Final = (
    b"x-amz-algorithm",
    b"x-amz-credential",
    b"x-amz-signature",
    b"x-amz-date",
    b"x-amz-signedheaders",
    b"x-amz-expires",
)
_OPTIONAL: Final = (b"x-amz-security-token", b"x-amz-content-sha256")
PARAMETERS: Final = frozenset(_REQUIRED + _OPTIONAL)

PRESIGNED_MARKERS: Final = frozenset((b"x-amz-algorithm", b"x-amz-credential", b"x-amz-signature"))
"""Any of these names, in any case, makes a request a presigned one."""

_SSE_C: Final = b"x-amz-server-side-encryption-customer-"
_SSE_C_ALGORITHM: Final = _SSE_C + b"algorithm"
_UNSIGNED: Final = frozenset({b"x-amz-content-sha256"})
_UNSIGNED_WITH_SSE_C: Final = _UNSIGNED | {_SSE_C + b"key", _SSE_C + b"key-md5"}
"""A signer can require SSE-C without knowing the key (s3 rule 2.3.7)."""
_SIGNED_HEADERS: Final = re.compile(rb"[!-~]+")
_EXPIRES: Final = re.compile(rb"-?[0-9]+")
_EXPIRES_DIGITS_MAX: Final = 12
_DATE_TEXT: Final = "X-Amz-Date must be in the ISO8601 Long Format \"yyyyMMdd'T'HHmmss'Z'\""


def authenticate_presigned(
    parts: SignedParts,
    headers: dict[bytes, bytes],
    pairs: QueryPairs,
    trust: Trust,
    *,
    now: Instant,
    digest: bytes | None = None,
) -> Authenticated:
    """Verify a request whose query carries a SigV4 signature.

    `digest` is the hash of a body that was already read, for services other than S3, which have no unsigned payloads.
    """
    parameters = _parameters(pairs)
    if parameters[b"x-amz-algorithm"] != ALGORITHM:
        raise AuthorizationQueryParametersError('X-Amz-Algorithm only supports "AWS4-HMAC-SHA256"')
    scope = parse_scope(parameters[b"x-amz-credential"], trust.region, QUERY_BLAME)
    timestamp = parameters[b"x-amz-date"]
    _check_validity(parameters, scope.date, now)
    signed_text = parameters[b"x-amz-signedheaders"]
    if _SIGNED_HEADERS.fullmatch(signed_text) is None:
        raise AuthorizationQueryParametersError("X-Amz-SignedHeaders is not a list of header names")
    signed = SIGNED_HEADERS[signed_text]
    tolerated = _UNSIGNED_WITH_SSE_C if _SSE_C_ALGORITHM in signed.names else _UNSIGNED
    if trust.is_lenient and parts.method in {"GET", "HEAD"}:
        tolerated = _UNSIGNED_WITH_SSE_C | {_SSE_C_ALGORITHM}
    check_all_signed(headers, signed.names | tolerated, is_lenient=trust.is_lenient)
    payload_line, payload = _payload(parameters, headers, signed.names)
    query = canonical_query([pair for pair in pairs if pair[0].lower() != b"x-amz-signature"])
    signature = parameters[b"x-amz-signature"]
    claim = Claim(scope, timestamp, signed, digest or payload_line, query, signature)
    key = verify(parts, headers, claim, trust)
    token = parameters.get(b"x-amz-security-token", headers.get(b"x-amz-security-token"))
    return Authenticated(
        Mechanism.V4_PRESIGNED,
        scope.access_key,
        payload,
        signature,
        scope.text,
        timestamp,
        key,
        None if token is None else token.decode("utf-8", "replace"),
    )


def _parameters(pairs: QueryPairs) -> dict[bytes, bytes]:
    """Return the decoded authentication parameters by lower-case name (2.3.1)."""
    found: dict[bytes, bytes] = {}
    for name, value in pairs:
        lower = name.lower()
        if lower not in PARAMETERS:
            continue
        if lower in found:
            raise AuthorizationQueryParametersError(
                f"{name.decode('ascii')} must appear in the query string only once"
            )
        found[lower] = decode_component(value)
    if not all(map(found.get, _REQUIRED)):
        raise AuthorizationQueryParametersError(
            "Query-string authentication version 4 requires the X-Amz-Algorithm, X-Amz-Credential, "
            "X-Amz-Signature, X-Amz-Date, X-Amz-SignedHeaders, and X-Amz-Expires parameters."
        )
    return found


def _check_validity(parameters: Mapping[bytes, bytes], credential_date: str, now: Instant) -> None:
    """Check the date, that it is the credential's, and that now lies in the window (2.3.4)."""
    timestamp = parameters[b"x-amz-date"]
    signed_at = parse_basic(timestamp)
    if signed_at is None:
        raise AuthorizationQueryParametersError(_DATE_TEXT)
    expires_s = _expires_s(parameters[b"x-amz-expires"])
    signed_date = timestamp[:8].decode("ascii")
    if signed_date != credential_date:
        raise AuthorizationQueryParametersError(
            f'Invalid credential date "{credential_date}". This date is not the same as '
            f'X-Amz-Date: "{signed_date}".'
        )
    if now < signed_at - CLOCK_SKEW_MS_MAX:
        raise AccessDenied("Request is not valid yet")
    ends_at = Instant(signed_at + expires_s * MS_PER_SECOND)
    if now > ends_at:
        raise AccessDenied(
            "Request has expired",
            x_amz_expires=expires_s,
            expires=format_extended(ends_at),
            server_time=format_extended(now),
        )


def _expires_s(text: bytes) -> int:
    """Return X-Amz-Expires in seconds (s3 rule 2.3.3)."""
    if _EXPIRES.fullmatch(text) is None:
        raise AuthorizationQueryParametersError("X-Amz-Expires should be a number")
    if text.startswith(b"-") and text.strip(b"-0"):
        raise AuthorizationQueryParametersError("X-Amz-Expires must be non-negative")
    # Converting a number of many digits takes quadratic time, so its length is checked first.
    if len(text) > _EXPIRES_DIGITS_MAX or int(text) > PRESIGNED_EXPIRES_S_MAX:
        raise AuthorizationQueryParametersError(
            "X-Amz-Expires must be less than a week (in seconds); that is, the given X-Amz-Expires "
            "must be less than 604800 seconds"
        )
    return int(text)


def _payload(
    parameters: Mapping[bytes, bytes],
    headers: Mapping[bytes, bytes],
    signed_names: Container[bytes],
) -> tuple[bytes, Payload]:
    """Return the payload line of the canonical request, and how to read the body (s3 rule 2.3.5).

    An unsigned `x-amz-content-sha256` header is not part of the signature. It still describes the framing of an unsigned
    body, or gives a digest to verify.
    """
    header = headers.get(b"x-amz-content-sha256")
    signed = parameters.get(b"x-amz-content-sha256")
    if header is not None and b"x-amz-content-sha256" in signed_names:
        signed = header
    line = b"UNSIGNED-PAYLOAD" if signed is None else signed
    payload = parse_payload(line)
    if header is not None and payload == UNSIGNED:
        return line, parse_payload(header)
    return line, payload
