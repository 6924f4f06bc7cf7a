"""The SigV4 canonical request, built from the raw bytes of a request.

The result is byte for byte the text that a correct S3 client signed (s3 rules 2.2.2 to 2.2.5). It reflects what the client
*sent*: paths are not normalized and header values stay bytes. Validation, such as which headers must be signed and the allowed
clock skew, is left to `v4` and `presigned`.

S3 encodes a path once (other services twice) and removes no dot segments.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from operator import itemgetter
from typing import Final, TypeAlias
from urllib.parse import unquote_to_bytes

import msgspec

from objstore.s3.syntax.memo import Memo

__all__ = [
    "SIGNED_HEADERS",
    "QueryPairs",
    "SignedHeaders",
    "SignedParts",
    "canonical_path",
    "canonical_query",
    "canonical_request",
    "decode_component",
    "encode_component",
    "hash_of_text",
    "join_headers",
    "query_pairs",
]

HeaderPairs: TypeAlias = Sequence[tuple[bytes, bytes]]
"""Lower-case name and value, in order of arrival, as an ASGI scope has them."""
QueryPairs: TypeAlias = list[tuple[bytes, bytes]]
"""Encoded name and encoded value in canonical spelling, in order of arrival."""


class SignedParts(msgspec.Struct, frozen=True, gc=False):
    """What a signature may cover. All bytes are as received; the method is upper case."""

    method: str
    raw_path: bytes
    """The path of the request target, still percent-encoded, without the query."""
    query: bytes
    """What follows the first `?`, still percent-encoded; empty where there is none."""
    headers: HeaderPairs
    bucket_of_host: bytes = b""
    """The bucket that the host names; only version 2 signs it (s3 rule 2.5.2)."""


_UNRESERVED: Final = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-._~"
_PLAIN_PATH: Final = re.compile(rb"[A-Za-z0-9\-._~/]*")
_PLAIN_COMPONENT: Final = re.compile(rb"[A-Za-z0-9\-._~]*")
_PERCENT: Final = ord("%")
_ENCODED: Final = tuple(
    bytes([byte]) if byte in _UNRESERVED else b"%%%02X" % byte for byte in range(256)
)
_ENCODED_IN_PATH: Final = tuple(b"/" if byte == ord("/") else _ENCODED[byte] for byte in range(256))


def encode_component(raw: bytes) -> bytes:
    """Percent-encode everything but unreserved characters, `/` included, in upper-case hex."""
    if _PLAIN_COMPONENT.fullmatch(raw):
        return raw
    return b"".join([_ENCODED[byte] for byte in raw])


def decode_component(encoded: bytes) -> bytes:
    """Percent-decode once; a malformed escape stays as it is."""
    if _PERCENT not in encoded:
        return encoded
    decoded = encoded.replace(b"%2F", b"/")  # the only escape in a credential
    return unquote_to_bytes(decoded) if _PERCENT in decoded else decoded


def canonical_path(raw_path: bytes) -> bytes:
    """Decode the path once and encode it once, keeping every `/` (s3 rule 2.2.3)."""
    if _PLAIN_PATH.fullmatch(raw_path):
        return raw_path or b"/"
    return b"".join([_ENCODED_IN_PATH[byte] for byte in unquote_to_bytes(raw_path)])


def _canonical_component(sent: bytes) -> bytes:
    if _PLAIN_COMPONENT.fullmatch(sent):
        return sent
    # A raw plus in a query means a space (s3 rule 2.2.4); in a path it is a plus.
    return encode_component(unquote_to_bytes(sent.replace(b"+", b" ")))


def query_pairs(query: bytes) -> QueryPairs:
    """Split a raw query and bring names and values into canonical spelling (s3 rule 2.2.4)."""
    if not query:
        return []
    punctuation = query.replace(b"%2F", b"").translate(None, _UNRESERVED)
    # SDKs send `name=value` pairs in canonical spelling, and most escape nothing but slashes.
    is_canonical = punctuation == b"=&" * (len(punctuation) // 2) + b"="
    pairs: QueryPairs = []
    for parameter in query.split(b"&"):
        name, _, value = parameter.partition(b"=")
        if not is_canonical:
            name, value = _canonical_component(name), _canonical_component(value)
        pairs.append((name, value))
    return pairs


def canonical_query(pairs: Iterable[tuple[bytes, bytes]]) -> bytes:
    """Sort encoded pairs by name, then value, bytewise, and join them; duplicates stay."""
    return b"&".join(map(b"=".join, sorted(pairs)))


def join_headers(headers: HeaderPairs) -> dict[bytes, bytes]:
    """Map names to values; values of a repeated name are joined with `,` in order of arrival."""
    joined = dict(headers)
    if len(joined) == len(headers):
        return joined
    gathered: dict[bytes, list[bytes]] = {}
    for name, value in headers:
        gathered.setdefault(name, []).append(value.strip())
    return {name: b",".join(values) for name, values in gathered.items()}


class SignedHeaders:
    """A SignedHeaders list, prepared for building the canonical headers of many requests (s3 rule 2.2.5)."""

    __slots__ = ("_ordered", "_pick", "_template", "names", "text")

    def __init__(self, sent: bytes) -> None:
        ordered = self._ordered = sorted(sent.lower().split(b";"))
        self.names = frozenset(ordered)
        self.text = b";".join(ordered)
        """The list as it is signed: lower case and sorted."""
        self._template = b"".join([name.replace(b"%", b"%%") + b":%b\n" for name in ordered])
        self._pick: Callable[[Mapping[bytes, bytes]], tuple[bytes, ...]] = (
            itemgetter(*ordered) if len(ordered) > 1 else lambda headers: (headers[ordered[0]],)
        )

    def lines(self, headers: Mapping[bytes, bytes]) -> bytes:
        """Return a line `name:value` for each name, with values trimmed and white space folded.

        A signed header that did not arrive counts as empty, so the signature fails unless the client signed it as empty.
        """
        try:
            values = self._pick(headers)
        except KeyError:
            values = tuple([headers.get(name, b"") for name in self._ordered])
        # If folding leaves all values together unchanged, it leaves each of them unchanged.
        joined = b" ".join(values)
        if b" ".join(joined.split()) != joined:
            values = tuple([b" ".join(value.split()) for value in values])
        return self._template % values


SIGNED_HEADERS: Final = Memo(SignedHeaders, key_size_max=512)
"""Prepared lists by the text that the client sent."""


def canonical_request(
    method: str, path: bytes, query: bytes, headers: bytes, signed_names: bytes, payload: bytes
) -> bytes:
    """Join the six canonical parts (s3 rule 2.2.2); `headers` ends with a line feed already."""
    verb = method.encode("utf-8", "replace")
    return b"\n".join((verb, path, query, headers, signed_names, payload))


def hash_of_text(text: bytes) -> bytes:
    """Return the SHA-256 of a text in lower-case hex, as the strings to sign carry it."""
    return hashlib.sha256(text).hexdigest().encode("ascii")
