"""Parsing of a raw request into bucket, key, query and headers (s3 rules 1.1 and 1.2).

It works on the raw bytes of the request target, because signatures and keys need them as sent. A key is percent-decoded once and
never normalized: slashes are not merged and dot segments are not resolved. The query is also decoded here; `resolve` interprets
its names.
"""

from __future__ import annotations

import re
from binascii import a2b_qp
from collections.abc import Sequence
from types import MappingProxyType
from typing import Final

from msgspec.structs import replace

from objstore.model.errors import (
    BadRequestError,
    HeaderSectionTooLarge,
    InvalidBucketName,
    InvalidUri,
    KeyTooLong,
)
from objstore.model.limits import HEADER_SECTION_BYTES_MAX, KEY_BYTES_MAX
from objstore.model.names import ObjectKey
from objstore.s3.control import ACCOUNT, addressed
from objstore.s3.request import Headers, Query, RawRequest, S3Request
from objstore.s3.routing.hosts import HostNames, read_host
from objstore.s3.syntax.memo import Memo

__all__ = ["header_text", "parse_headers", "parse_query", "parse_target", "percent_decode"]

_NO_NAMES: Final = HostNames()
_NO_QUERY: Final = Query((), MappingProxyType({}))
_MALFORMED_ESCAPE: Final = re.compile(rb"%(?![0-9A-Fa-f]{2})")
_ABSOLUTE: Final = re.compile(rb"https?://([^/]*)(.*)", re.IGNORECASE | re.DOTALL)
_ONCE_ONLY: Final = ("host", "content-length")
_HEADER_LINE_EXTRA_BYTES: Final = len(": \r\n")
_URI_SHOWN_CHARACTERS_MAX: Final = 2048
_PLUS: Final = ord("+")
_PERCENT: Final = ord("%")
"""Testing bytes for an integer is several times as fast as testing for `b"%"`."""


def parse_target(raw: RawRequest, names: HostNames = _NO_NAMES) -> S3Request:
    """Return the parsed request.

    A host below one of the server's names is virtual-host style, all others are path style (s3 rule
    1.1.2). Raises `InvalidUri`, `KeyTooLong`, `InvalidBucketName` for an empty bucket before a key,
    and `BadRequestError` for headers that contradict each other.
    """
    headers = parse_headers(raw.headers)
    host = headers.get("host", "")
    if raw.raw_path[:1] != b"/":
        raw, host = _origin_form(raw, host)
    in_host, is_host_open = read_host(host, names)
    path = raw.raw_path[1:]
    if in_host is None:
        bucket_bytes, slash, key = path.partition(b"/")
        if not bucket_bytes and slash:
            raise InvalidBucketName(bucket_name="")
        bucket = _decoded(bucket_bytes, path).decode()
    else:
        bucket, key = in_host, path
    key = _decoded(key, path)
    if len(key) > KEY_BYTES_MAX:
        raise KeyTooLong(size=len(key), max_size_allowed=KEY_BYTES_MAX)
    request = S3Request(
        raw,
        raw.method,
        bucket or None,
        ObjectKey(key) if key else None,
        _QUERIES[raw.raw_query],
        headers,
        in_host is not None,
        is_host_open,
        host,
    )
    return addressed(request) if ACCOUNT in headers else request


def percent_decode(encoded: bytes) -> bytes:
    """Decode once, `+` staying a plus.

    Raises `InvalidUri` for a malformed escape (s3 rule 1.2.7).
    """
    if _PERCENT not in encoded:
        return encoded
    if _MALFORMED_ESCAPE.search(encoded) is not None:
        raise _invalid(encoded)
    # Quoted-printable is the same encoding with `=` for `%`, and its decoder is written in C.
    return a2b_qp(encoded.replace(b"=", b"=3D").replace(b"%", b"="))


def _decoded(encoded: bytes, path: bytes) -> bytes:
    """Decode a piece of the path; it must be UTF-8 and hold no NUL (s3 rules 1.2.7 and 1.2.9)."""
    piece = percent_decode(encoded) if _PERCENT in encoded else encoded
    if not piece.isascii():
        _require_utf8(piece, path)
    if 0 in piece:
        raise _invalid(path)
    return piece


def _require_utf8(text: bytes, shown: bytes) -> None:
    try:
        text.decode("utf-8")
    except UnicodeDecodeError as error:
        raise _invalid(shown) from error


def _invalid(target: bytes) -> InvalidUri:
    return InvalidUri(uri=target.decode("latin-1")[:_URI_SHOWN_CHARACTERS_MAX])


def _origin_form(raw: RawRequest, host: str) -> tuple[RawRequest, str]:
    """Convert `http://host/path`, `*` or an empty path to origin form (s3 rule 1.2.1).

    The authority of an absolute target is the host (RFC 9112 section 3.2.2). A different `Host` header is rejected, because
    the signature covers only the header.
    """
    match = _ABSOLUTE.fullmatch(raw.raw_path)
    if match is None:
        if raw.raw_path and (raw.raw_path != b"*" or raw.method != "OPTIONS"):
            raise _invalid(raw.raw_path)
        return replace(raw, raw_path=b"/"), host
    authority = match[1].decode("latin-1")
    if host and host.lower() != authority.lower():
        raise BadRequestError("The Host header does not match the request target.")
    if match[2][:1] not in (b"", b"/"):
        raise _invalid(raw.raw_path)
    return replace(raw, raw_path=match[2] or b"/"), authority


def parse_query(raw_query: bytes) -> Query:
    """Decode a query string; `+` is a space here. Raises `InvalidUri`."""
    pairs = []
    for piece in raw_query.split(b"&"):
        if _PERCENT in piece or _PLUS in piece or not piece.isascii():
            encoded_name, _, encoded_value = piece.partition(b"=")
            pairs.append((_query_text(encoded_name), _query_text(encoded_value)))
        elif piece:
            name, _, value = piece.decode().partition("=")
            pairs.append((name, value))
    if not pairs:
        return _NO_QUERY
    first = dict(pairs)
    if len(first) != len(pairs):
        first = dict(reversed(pairs))
    return Query(tuple(pairs), first)


_QUERIES: Final = Memo(parse_query, key_size_max=32)
"""Short queries repeat, such as the `x-id=GetObject` that AWS's SDKs append."""


def _query_text(encoded: bytes) -> str:
    encoded = encoded.replace(b"+", b" ")
    try:
        return percent_decode(encoded).decode("utf-8")
    except UnicodeDecodeError as error:
        raise _invalid(encoded) from error


def parse_headers(pairs: Sequence[tuple[bytes, bytes]]) -> Headers:
    """Decode the headers, and join repeated ones with `,`.

    Raises `HeaderSectionTooLarge` (s3 rule 1.6.6), or `BadRequestError` for a second Host or Content-Length, because a proxy
    and the server could each use a different one.
    """
    headers = {}
    size = _HEADER_LINE_EXTRA_BYTES * len(pairs) - 1  # without the last line feed
    for name, value in pairs:
        size += len(name) + len(value)
        try:
            headers[name.decode()] = value.decode()
        except UnicodeDecodeError:
            headers[header_text(name)] = header_text(value)
    if size > HEADER_SECTION_BYTES_MAX:
        raise HeaderSectionTooLarge(max_size_allowed=HEADER_SECTION_BYTES_MAX)
    return headers if len(headers) == len(pairs) else _join_repeated(pairs)


def _join_repeated(pairs: Sequence[tuple[bytes, bytes]]) -> Headers:
    headers: dict[str, str] = {}
    for raw_name, raw_value in pairs:
        name, value = header_text(raw_name), header_text(raw_value)
        if name not in headers:
            headers[name] = value
        elif name in _ONCE_ONLY:
            raise BadRequestError(f"The header {name} must not be repeated.")
        else:
            headers[name] = f"{headers[name]},{value}"
    return headers


def header_text(value: bytes) -> str:
    """Decode a header or form field as UTF-8, or else as Latin-1."""
    try:
        return value.decode("utf-8")
    except UnicodeDecodeError:
        return value.decode("latin-1")
