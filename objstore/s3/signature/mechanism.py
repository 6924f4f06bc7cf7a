"""Selection of a request's authentication mechanism, the first step of authentication (s3 rules 2.1).

A request that uses two mechanisms is rejected, because the server might choose a different one than the client intended. The
fields of a browser upload are examined later, when the form is read (`authenticate_form`).
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

from objstore.model.errors import (
    AuthorizationQueryParametersError,
    BadRequestError,
    InvalidArgument,
)
from objstore.model.instant import Instant
from objstore.s3.signature.canonical import (
    QueryPairs,
    SignedParts,
    canonical_query,
    join_headers,
    query_pairs,
)
from objstore.s3.signature.form import authenticate_form
from objstore.s3.signature.keys import CredentialSource, SigningKeyCache
from objstore.s3.signature.outcome import (
    MECHANISM_NOT_SUPPORTED,
    UNSIGNED,
    Anonymous,
    Authenticated,
    RegionPolicy,
    parse_payload,
)
from objstore.s3.signature.presigned import PRESIGNED_MARKERS, authenticate_presigned
from objstore.s3.signature.v2 import V2_MARKERS, authenticate_header_v2, authenticate_presigned_v2
from objstore.s3.signature.v4 import authenticate_header
from objstore.s3.signature.verify import Trust
from objstore.s3.syntax.memo import Memo

__all__ = ["Authenticator", "is_presigned"]

_V4_PREFIX: Final = b"AWS4-HMAC-SHA256 "
_V2: Final = b"AWS"
_V4A: Final = b"AWS4-ECDSA-P256-SHA256"
_V4_MARKER_NAMES: Final = frozenset(name.decode() for name in PRESIGNED_MARKERS)
_V2_MARKER_NAMES: Final = frozenset(name.decode() for name in V2_MARKERS)


class _Query(msgspec.Struct, frozen=True, gc=False):
    """A query string as authentication reads it."""

    pairs: QueryPairs
    has_v4_signature: bool
    has_v2_signature: bool
    canonical: bytes
    """Empty for a presigned URL, whose canonical query omits the signature."""


def _parse_query(raw_query: bytes) -> _Query:
    pairs = query_pairs(raw_query)
    names = dict(pairs)
    has_v4_signature = not PRESIGNED_MARKERS.isdisjoint(map(bytes.lower, names))
    canonical = b"" if has_v4_signature else canonical_query(pairs)
    return _Query(pairs, has_v4_signature, not V2_MARKERS.isdisjoint(names), canonical)


_QUERIES: Final = Memo(_parse_query, key_size_max=32)


class Authenticator:
    """Finds out who sent a request. One per gateway process; used from one thread."""

    __slots__ = ("_allows_v2_header", "_trust")

    def __init__(
        self,
        credentials: CredentialSource,
        keys: SigningKeyCache,
        region: RegionPolicy = RegionPolicy(),  # noqa: B008 - frozen, so it can be shared
        *,
        public_host: str = "",
        allows_v2_header: bool = False,
        is_lenient: bool = False,
    ) -> None:
        """Take what to verify against; `public_host` is the host, with its port, that clients of a proxy sign."""
        self._trust = Trust(credentials, keys, region, public_host.encode(), is_lenient)
        self._allows_v2_header = allows_v2_header

    def authenticate(self, parts: SignedParts, *, now: Instant) -> Authenticated | Anonymous:
        """Verify the signature of a request, or say that it has none.

        Raises a leaf of `InvalidRequest` for what cannot be read and a leaf of `Denied` for what is
        not proven (s3 rules 2.1 to 2.3). The body is not looked at.
        """
        headers = join_headers(parts.headers)
        query = _QUERIES[parts.query]
        authorization = headers.get(b"authorization")
        if self._trust.is_lenient and authorization and authorization[:3].upper() != _V2:
            authorization = None  # It is for a proxy or for the application.
        if query.has_v4_signature or query.has_v2_signature:
            _require_one_mechanism(query, authorization)
            if query.has_v4_signature:
                return authenticate_presigned(parts, headers, query.pairs, self._trust, now=now)
            return authenticate_presigned_v2(parts, headers, self._trust, now=now)
        if not authorization:
            return _anonymous(headers)
        if authorization.startswith(_V4_PREFIX):
            return authenticate_header(parts, headers, query.canonical, self._trust, now=now)
        _require_v2_header(authorization)
        if not self._allows_v2_header:
            raise BadRequestError(MECHANISM_NOT_SUPPORTED)
        return authenticate_header_v2(parts, headers, self._trust, now=now)

    def authenticate_form(self, fields: Mapping[str, str]) -> Authenticated | Anonymous:
        """Verify the signature in the fields of a browser's upload; errors as `objstore.s3.signature.form` has them."""
        return authenticate_form(fields, self._trust)

    def authenticate_read(
        self, parts: SignedParts, body: bytes, *, now: Instant
    ) -> Authenticated | None:
        """Verify a request to another service than S3, whose body was read; None where nobody signed.

        Errors as `authenticate`.
        """
        headers = join_headers(parts.headers)
        query = _QUERIES[parts.query]
        digest = hashlib.sha256(body).hexdigest().encode("ascii")
        if b"authorization" not in headers:
            _require_one_mechanism(query, None)
            if not query.has_v4_signature:
                return None
            return authenticate_presigned(
                parts, headers, query.pairs, self._trust, now=now, digest=digest
            )
        canonical = canonical_query(query.pairs)
        return authenticate_header(
            parts, headers, canonical, self._trust, now=now, payload_line=digest
        )


def _require_one_mechanism(query: _Query, authorization: bytes | None) -> None:
    """Reject a presigned URL that carries a second signature (s3 rule 2.1.1)."""
    if query.has_v4_signature and query.has_v2_signature:
        raise AuthorizationQueryParametersError(
            "Only one auth mechanism allowed: the query carries the parameters of two."
        )
    if authorization:
        raise _bad_authorization(
            "Only one auth mechanism allowed; only the X-Amz-Algorithm query parameter, Signature "
            "query string parameter or the Authorization header should be specified",
            authorization,
        )


def _require_v2_header(authorization: bytes) -> None:
    """Reject an Authorization header that is unreadable or of an unsupported type (s3 rules 2.1.2, 2.7.1)."""
    kind, space, _ = authorization.partition(b" ")
    if not space:
        raise _bad_authorization(
            "Authorization header is invalid -- one and only one ' ' (space) required.",
            authorization,
        )
    if kind == _V4A:
        raise BadRequestError(MECHANISM_NOT_SUPPORTED)
    if kind != _V2:
        raise _bad_authorization("Unsupported Authorization Type", authorization)


def is_presigned(names: Iterable[str]) -> bool:
    """Tell whether decoded names of query parameters make a request a presigned one, of either version.

    Decoded, as the signature sees them: `X%2DAmz-Signature` is one too, and its `x-amz-*` neighbours count as headers.
    """
    for name in names:  # noqa: SIM110 - a generator takes twice as long
        if name.lower() in _V4_MARKER_NAMES or name in _V2_MARKER_NAMES:
            return True
    return False


def _bad_authorization(text: str, authorization: bytes) -> InvalidArgument:
    # A log may keep the error, and what follows the type may be a password: it stays out.
    kind = authorization.partition(b" ")[0].decode("utf-8", "replace")
    return InvalidArgument(text, argument_name="Authorization", argument_value=kind)


def _anonymous(headers: dict[bytes, bytes]) -> Anonymous:
    line = headers.get(b"x-amz-content-sha256")
    if line is None:
        return Anonymous(UNSIGNED)
    payload = parse_payload(line)
    if payload.mode.is_signed_stream:
        # Nothing could be the seed of its chunk signatures (s3 rule 2.4.10).
        raise BadRequestError(
            "Anonymous requests don't support this x-amz-content-sha256 value. Please use "
            "UNSIGNED-PAYLOAD or STREAMING-UNSIGNED-PAYLOAD-TRAILER."
        )
    return Anonymous(payload)
