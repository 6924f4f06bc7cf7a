"""Signature Version 2, in a presigned URL or in the Authorization header (s3 rules 2.1.3, 2.5).

The signature covers every `x-amz-*` value, but only a fixed list of query parameters. In a presigned URL, an unsigned parameter
is accepted only if it cannot change the operation; otherwise the holder of a link to an object could append `?retention` to it.
The header form accepts unsigned parameters, as AWS does, because its clients could not use newer operations otherwise.
"""

from __future__ import annotations

import base64
import hmac
import re
from typing import Final

from objstore.model.errors import AccessDenied, BadRequestError, InvalidAccessKeyId
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.s3.signature.canonical import SignedParts, decode_component
from objstore.s3.signature.keys import SigningKey
from objstore.s3.signature.outcome import (
    UNSIGNED,
    Authenticated,
    Mechanism,
    Payload,
    parse_payload,
)
from objstore.s3.signature.timestamps import format_basic, format_extended, parse_http_date
from objstore.s3.signature.verify import Trust, check_request_time, signature_mismatch
from objstore.s3.syntax.arguments import invalid_argument

__all__ = ["V2_MARKERS", "authenticate_header_v2", "authenticate_presigned_v2"]

V2_MARKERS: Final = frozenset((b"AWSAccessKeyId", b"Signature"))
"""Either of these names, as spelled here, makes a request a presigned one of version 2."""

_REQUIRED: Final = (b"AWSAccessKeyId", b"Signature", b"Expires")
_SIGNED_QUERY: Final = frozenset(
    b"accelerate acl analytics cors defaultObjectAcl delete inventory lifecycle location logging metrics notification "
    b"object-lock partNumber policy replication requestPayment response-cache-control response-content-disposition "
    b"response-content-encoding response-content-language response-content-type response-expires restore select select-type "
    b"storageClass tagging torrent uploadId uploads versionId versioning versions website".split()
)
"""The sub-resources that the string to sign contains (s3 rule 2.5.2)."""
_MINIO_SIGNED_QUERY: Final = _SIGNED_QUERY - {b"object-lock"} | {
    b"encryption",
    b"legal-hold",
    b"retention",
}
"""The list that MinIO's SDKs use instead."""
_HARMLESS_QUERY: Final = frozenset(
    b"continuation-token delimiter encoding-type fetch-owner key-marker list-type marker max-keys max-parts max-uploads "
    b"part-number-marker prefix start-after upload-id-marker version-id-marker x-id".split()
)
"""Listing parameters and SDK labels. They may be unsigned, because they select no operation."""
_AS_HEADERS: Final = (b"content-md5", b"content-type")
_HOISTED_NAME: Final = re.compile(rb"x-amz-[a-z0-9\-._~]+")
_EXPIRES: Final = re.compile(rb"[0-9]{1,15}")
_NO_KEY: Final = SigningKey(b"")
"""SigV2 has no chunk signatures, so this key is a placeholder."""

_Terms = list[tuple[bytes, bytes | None]]


def authenticate_presigned_v2(
    parts: SignedParts, headers: dict[bytes, bytes], trust: Trust, *, now: Instant
) -> Authenticated:
    """Verify a request whose query carries a SigV2 signature.

    Raises `AccessDenied` for missing, repeated or expired parameters and for unsigned ones that could choose an operation,
    `InvalidAccessKeyId` and `SignatureDoesNotMatch`.
    """
    terms = _terms(parts.query)
    parameters = _parameters(terms)
    _check_unambiguous(terms)
    expires = parameters[b"Expires"]
    _check_validity(expires, now)
    signed = _headers_of(terms) | headers
    payload = _payload(signed)
    # A raw plus in a query reads as a space, but base64 has no space (s3 rule 2.5.3).
    provided = parameters[b"Signature"].replace(b" ", b"+")
    texts = [
        _string_to_sign(parts.method, resource, signed, expires)
        for resource in _resources(parts, terms, _SIGNED_QUERY)
    ]
    access_key = _verify(parameters[b"AWSAccessKeyId"], provided, texts, trust)
    return Authenticated(
        Mechanism.V2_PRESIGNED, access_key, payload, provided, b"", b"", _NO_KEY, _token(signed)
    )


def authenticate_header_v2(
    parts: SignedParts, headers: dict[bytes, bytes], trust: Trust, *, now: Instant
) -> Authenticated:
    """Verify a request with `Authorization: AWS KEY:SIGNATURE` (s3 rule 2.5.5)."""
    key, _, provided = headers[b"authorization"].partition(b" ")[2].strip().rpartition(b":")
    if not key or not provided:
        raise invalid_argument(
            "AWS authorization header is invalid.  Expected AwsAccessKeyId:signature",
            name="Authorization",
            value="AWS",
        )
    date, amz_date = headers.get(b"date", b""), headers.get(b"x-amz-date")
    signed_at = check_request_time(parse_http_date(date if amz_date is None else amz_date), now)
    payload, terms = _payload(headers), _terms(parts.query)
    # With x-amz-date, AWS leaves the date line empty. Some signers fill it anyway.
    date_lines = (date,) if amz_date is None else (b"", date)
    texts = dict.fromkeys(
        _string_to_sign(parts.method, resource, headers, line)
        for line in date_lines
        for names in (_SIGNED_QUERY, _MINIO_SIGNED_QUERY)
        for resource in _resources(parts, terms, names)
    )
    access_key, timestamp = _verify(key, provided, list(texts), trust), format_basic(signed_at)
    return Authenticated(
        Mechanism.V2_HEADER, access_key, payload, provided, b"", timestamp, _NO_KEY, _token(headers)
    )


def _verify(key: bytes, provided: bytes, texts: list[bytes], trust: Trust) -> str:
    """Return the access key if it signed one of the texts. All are compared, so that the time reveals nothing."""
    access_key = key.decode("utf-8", "replace")
    secret = trust.credentials.secret_of(access_key)
    if secret is None:
        raise InvalidAccessKeyId(aws_access_key_id=access_key)
    if not sum(_is_signature_of(text, secret, provided) for text in texts):
        raise signature_mismatch(provided, texts[0], access_key)
    return access_key


def _token(headers: dict[bytes, bytes]) -> str | None:
    token = headers.get(b"x-amz-security-token")
    return None if token is None else token.decode("utf-8", "replace")


def _terms(query: bytes) -> _Terms:
    """Return decoded names and values; None for a name without `=`, which is signed without one."""
    found: _Terms = []
    for term in query.split(b"&"):
        name, equals, value = term.replace(b"+", b" ").partition(b"=")
        if term:
            found.append((decode_component(name), decode_component(value) if equals else None))
    return found


def _parameters(terms: _Terms) -> dict[bytes, bytes]:
    """Return the three SigV2 parameters. Reject missing or repeated ones, and unsigned ones that are not harmless."""
    found: dict[bytes, bytes] = {}
    unsigned = []
    for name, value in terms:
        if name in _REQUIRED:
            if name in found:
                raise AccessDenied(
                    f"{name.decode('ascii')} must appear in the query string only once"
                )
            found[name] = value or b""
        elif name not in _SIGNED_QUERY and name not in _HARMLESS_QUERY and not _is_header(name):
            unsigned.append(name)
    if not all(found.get(name) for name in _REQUIRED):
        raise AccessDenied(
            "Query-string authentication requires the Signature, Expires and AWSAccessKeyId parameters"
        )
    if unsigned:
        names = b", ".join(unsigned).decode("utf-8", "replace")
        raise AccessDenied(
            f"Signature version 2 does not cover these query parameters, sign with version 4: {names}"
        )
    return found


def _check_unambiguous(terms: _Terms) -> None:
    """Values are signed unescaped, so one could absorb the next signed header or parameter, and so disable it."""
    for name, value in terms:
        inner = {part.partition(b"=")[0] for part in (value or b"").split(b"&")[1:]}
        if (name in _SIGNED_QUERY and inner & _SIGNED_QUERY) or (
            b"\n" in (value or b"") and _is_header(name)
        ):
            raise AccessDenied(
                f"The value of {name.decode()} is ambiguous in signature version 2, sign with version 4"
            )


def _is_header(name: bytes) -> bool:
    lower = name.lower()
    return lower in _AS_HEADERS or _HOISTED_NAME.fullmatch(lower) is not None


def _check_validity(expires: bytes, now: Instant) -> None:
    if _EXPIRES.fullmatch(expires) is None:
        raise AccessDenied("Invalid date (should be seconds since epoch)")
    ends_at = Instant(int(expires) * MS_PER_SECOND)
    if now > ends_at:
        raise AccessDenied(
            "Request has expired",
            expires=format_extended(ends_at),
            server_time=format_extended(now),
        )


def _headers_of(terms: _Terms) -> dict[bytes, bytes]:
    """Return the query parameters that stand for headers, by lower-case name (s3 rule 2.5.3)."""
    found: dict[bytes, bytes] = {}
    for name, value in terms:
        lower = name.lower()
        if _is_header(lower):
            text = value or b""
            found[lower] = found[lower] + b"," + text if lower in found else text
    return found


def _payload(headers: dict[bytes, bytes]) -> Payload:
    """Return how the body is framed. SigV2 does not sign the body."""
    line = headers.get(b"x-amz-content-sha256")
    payload = UNSIGNED if line is None else parse_payload(line)
    if payload.mode.is_signed_stream:
        raise BadRequestError("Signature version 2 does not support chunk signatures")
    return payload


def _is_signature_of(text: bytes, secret: str, provided: bytes) -> bool:
    expected = base64.b64encode(hmac.digest(secret.encode("utf-8"), text, "sha1"))
    return hmac.compare_digest(expected, provided)


def _string_to_sign(
    method: str, resource: bytes, headers: dict[bytes, bytes], date: bytes
) -> bytes:
    """Return the text whose HMAC-SHA1 is the signature (s3 rule 2.5.1)."""
    lines = [
        method.encode("utf-8", "replace"),
        headers.get(b"content-md5", b"").strip(),
        headers.get(b"content-type", b"").strip(),
        date,
    ]
    lines += [
        name + b":" + value.strip()
        for name, value in sorted(headers.items())
        if name.startswith(b"x-amz-")
    ]
    return b"\n".join([*lines, resource])


def _resources(parts: SignedParts, terms: _Terms, names: frozenset[bytes]) -> list[bytes]:
    """Return the forms of the canonical resource (s3 rule 2.5.2).

    Signers differ in the slash after a bucket, and in whether they sign the `=` of an empty value that they send.
    """
    path = parts.raw_path
    if parts.bucket_of_host:
        path = b"/" + parts.bucket_of_host + path
    paths = [path + b"/", path] if path.count(b"/") == 1 and path != b"/" else [path]
    signed = sorted((term for term in terms if term[0] in names), key=lambda term: term[0])
    as_sent = b"&".join(name if value is None else name + b"=" + value for name, value in signed)
    bare = b"&".join(name + b"=" + value if value else name for name, value in signed)
    queries = dict.fromkeys((as_sent, bare))
    return [one + b"?" + query if query else one for one in paths for query in queries]
