"""Selection of a request's authentication mechanism, the first step of authentication (s3 rules 2.1).

A request that uses two mechanisms is rejected, because the server might choose a different one than the client intended. The
fields of a browser upload are examined later, when the form is read (`authenticate_form`).
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from objstore.model.errors import (
    AuthorizationQueryParametersError,
    BadRequestError,
    InvalidArgument,
)
from objstore.model.instant import Instant
from objstore.s3.signature.canonical import QueryPairs, SignedParts, join_headers, query_pairs
from objstore.s3.signature.credentials import CredentialSource
from objstore.s3.signature.form import authenticate_form
from objstore.s3.signature.keys import SigningKeyCache
from objstore.s3.signature.outcome import (
    MECHANISM_NOT_SUPPORTED,
    UNSIGNED,
    Anonymous,
    Authenticated,
    Mechanism,
    RegionPolicy,
    parse_payload,
)
from objstore.s3.signature.presigned import PRESIGNED_MARKERS, authenticate_presigned
from objstore.s3.signature.repeated import SignedForm
from objstore.s3.signature.v2 import V2_MARKERS, authenticate_header_v2, authenticate_presigned_v2
from objstore.s3.signature.v4 import authenticate_header
from objstore.s3.signature.verify import Trust

__all__ = ["Authenticator", "choose_mechanism", "is_presigned"]

_V4: Final = b"AWS4-HMAC-SHA256"
_V2: Final = b"AWS"
_V4A: Final = b"AWS4-ECDSA-P256-SHA256"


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
    ) -> None:
        """Take what to verify against; `public_host` is the host, with its port, that clients of a proxy sign."""
        self._trust = Trust(credentials, keys, region, public_host.encode())
        self._allows_v2_header = allows_v2_header

    def authenticate(self, parts: SignedParts, *, now: Instant) -> Authenticated | Anonymous:
        """Verify the signature of a request, or say that it has none.

        Raises a leaf of `InvalidRequest` for what cannot be read and a leaf of `Denied` for what is
        not proven (s3 rules 2.1 to 2.3). The body is not looked at.
        """
        headers = join_headers(parts.headers)
        pairs = query_pairs(parts.query)
        mechanism = choose_mechanism(headers, pairs)
        if mechanism is Mechanism.V4_HEADER:
            return authenticate_header(parts, headers, pairs, self._trust, now=now)
        if mechanism is Mechanism.V4_PRESIGNED:
            return authenticate_presigned(parts, headers, pairs, self._trust, now=now)
        if mechanism is Mechanism.V2_PRESIGNED:
            return authenticate_presigned_v2(parts, headers, self._trust, now=now)
        if mechanism is Mechanism.V2_HEADER:
            if not self._allows_v2_header:
                raise BadRequestError(MECHANISM_NOT_SUPPORTED)
            return authenticate_header_v2(parts, headers, self._trust, now=now)
        return _anonymous(headers)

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
        pairs = query_pairs(parts.query)
        digest = hashlib.sha256(body).hexdigest().encode("ascii")
        if b"authorization" not in headers:
            if _query_mechanism(pairs) is not Mechanism.V4_PRESIGNED:
                return None
            return authenticate_presigned(
                parts, headers, pairs, self._trust, now=now, digest=digest
            )
        return authenticate_header(parts, headers, pairs, self._trust, now=now, payload_line=digest)

    def form_of(self, parts: SignedParts, fields: Sequence[bytes]) -> SignedForm:
        """Return the form of a request that `authenticate` has verified by its header (see `SignedForm`)."""
        return SignedForm(parts, self._trust, fields)


def choose_mechanism(headers: dict[bytes, bytes], pairs: QueryPairs) -> Mechanism:
    """Return the mechanism of a request.

    Raises `InvalidArgument` for several at once or an unreadable Authorization header, and
    `BadRequestError` for mechanisms that this store does not take (s3 rules 2.1.1, 2.1.2, 2.7.1).
    """
    authorization = headers.get(b"authorization", b"")
    in_query = _query_mechanism(pairs) if pairs else Mechanism.ANONYMOUS
    if not authorization:
        return in_query
    if in_query is not Mechanism.ANONYMOUS:
        raise _bad_authorization(
            "Only one auth mechanism allowed; only the X-Amz-Algorithm query parameter, Signature "
            "query string parameter or the Authorization header should be specified",
            authorization,
        )
    kind, space, _ = authorization.partition(b" ")
    if not space:
        raise _bad_authorization(
            "Authorization header is invalid -- one and only one ' ' (space) required.",
            authorization,
        )
    if kind == _V4:
        return Mechanism.V4_HEADER
    if kind == _V2:
        return Mechanism.V2_HEADER
    if kind == _V4A:
        raise BadRequestError(MECHANISM_NOT_SUPPORTED)
    raise _bad_authorization("Unsupported Authorization Type", authorization)


def _query_mechanism(pairs: QueryPairs) -> Mechanism:
    names = [name for name, _ in pairs]
    presigned = not PRESIGNED_MARKERS.isdisjoint([name.lower() for name in names])
    if not V2_MARKERS.isdisjoint(names):
        if presigned:
            raise AuthorizationQueryParametersError(
                "Only one auth mechanism allowed: the query carries the parameters of two."
            )
        return Mechanism.V2_PRESIGNED
    return Mechanism.V4_PRESIGNED if presigned else Mechanism.ANONYMOUS


def is_presigned(names: Iterable[str]) -> bool:
    """Tell whether decoded names of query parameters make a request a presigned one, of either version.

    Decoded, as the signature sees them: `X%2DAmz-Signature` is one too, and its `x-amz-*` neighbours count as headers.
    """
    return any(
        name.lower().encode() in PRESIGNED_MARKERS or name.encode() in V2_MARKERS for name in names
    )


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
