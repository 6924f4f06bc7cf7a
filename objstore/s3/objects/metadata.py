"""Object metadata: the seven system headers and `x-amz-meta-*` (s3 rules 4.4 and 4.6).

Values are stored as text. Incoming RFC 2047 encoded words are decoded. Outgoing values that are not plain ASCII are encoded the
same way, so that a header never carries bytes that a client could misread. System headers are stored and returned verbatim.
"""

from __future__ import annotations

import binascii
import re
from collections.abc import Iterable, Mapping
from itertools import chain
from typing import Final
from unicodedata import category

from objstore.model.errors import InvalidRedirectLocation, MetadataTooLarge
from objstore.model.limits import REDIRECT_LOCATION_BYTES_MAX, USER_METADATA_BYTES_MAX
from objstore.model.objects import SystemMetadata, UserMetadata
from objstore.s3.syntax.arguments import invalid_argument
from objstore.s3.syntax.header_plan import PLANS, USER_METADATA_PREFIX

__all__ = [
    "DEFAULT_CONTENT_TYPE",
    "check_user_metadata",
    "comparable_text",
    "decode_words",
    "encode_words",
    "literal_words",
    "redirect_location",
    "system_metadata",
    "user_metadata",
]

DEFAULT_CONTENT_TYPE: Final = "binary/octet-stream"
"""S3 rule 4.4.2."""

_PREFIX_LENGTH: Final = len(USER_METADATA_PREFIX)
_TOKEN: Final = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+", re.ASCII)
_CONTROL: Final = re.compile(r"[\x00-\x08\x0a-\x1f\x7f]")
"""Control characters that are invalid in a header value. A tab is allowed."""
_REDIRECT_HEADER: Final = "x-amz-website-redirect-location"
_REDIRECT_STARTS: Final = ("/", "http://", "https://")
_STREAM_CODING: Final = "aws-chunked"


def system_metadata(headers: Mapping[str, str]) -> SystemMetadata:
    """Parse the headers of s3 rule 4.4.1. An empty value counts as absent.

    Raises `InvalidRedirectLocation`, or `InvalidArgument` for control characters, which a presigned URL or a form can contain.
    """
    return SystemMetadata(
        _verbatim(headers, "content-type"),
        _verbatim(headers, "cache-control") if "cache-control" in headers else None,
        _verbatim(headers, "content-disposition") if "content-disposition" in headers else None,
        _content_encoding(headers) if "content-encoding" in headers else None,
        _verbatim(headers, "content-language") if "content-language" in headers else None,
        _verbatim(headers, "expires") if "expires" in headers else None,
        redirect_location(headers) if _REDIRECT_HEADER in headers else None,
    )


def redirect_location(headers: Mapping[str, str]) -> str | None:
    """Take `x-amz-website-redirect-location`. Raises `InvalidRedirectLocation` (s3 rule 4.4.4)."""
    value = _verbatim(headers, _REDIRECT_HEADER)
    if value is None:
        return None
    if not value.startswith(_REDIRECT_STARTS):
        raise InvalidRedirectLocation(
            "The website redirect location must have a prefix of 'http://' or 'https://' or '/'."
        )
    if len(value.encode()) > REDIRECT_LOCATION_BYTES_MAX:
        raise InvalidRedirectLocation(
            "The length of website redirect location cannot exceed 2,048 characters."
        )
    return value


def _verbatim(headers: Mapping[str, str], name: str) -> str | None:
    value = headers.get(name)
    if not value:
        return None
    if not value.isprintable() and _CONTROL.search(value) is not None:
        raise invalid_argument("Header value contains control characters.", name=name, value=value)
    return value


def _content_encoding(headers: Mapping[str, str]) -> str | None:
    """Take Content-Encoding without `aws-chunked`, which describes the transfer (s3 rule 2.4.9)."""
    value = _verbatim(headers, "content-encoding")
    if value == _STREAM_CODING:
        return None
    if value is None or _STREAM_CODING not in value.lower():
        return value
    kept = [coding.strip() for coding in value.split(",")]
    return (
        ",".join(coding for coding in kept if coding and coding.lower() != _STREAM_CODING) or None
    )


def user_metadata(headers: Mapping[str, str], *, decodes_words: bool = True) -> UserMetadata:
    """Take all `x-amz-meta-*` headers; form fields pass `decodes_words=False` (s3 rule 4.6.4).

    Raises `MetadataTooLarge`, and `InvalidArgument` for a name that could not be sent back as a header.
    """
    found: list[tuple[str, str]] = []
    for header in PLANS[tuple(headers)].metadata:
        name, value = header[_PREFIX_LENGTH:], headers[header]
        if _TOKEN.fullmatch(name) is None:
            raise invalid_argument(
                "Metadata names must be valid header names.", name=header, value=value
            )
        found.append((name, decode_words(value) if decodes_words else value))
    if found:
        check_user_metadata(found)
    return tuple(found)


def check_user_metadata(pairs: Iterable[tuple[str, str]]) -> None:
    """Raise `MetadataTooLarge` if the names and values exceed their limit."""
    size = len("".join(chain.from_iterable(pairs)).encode("utf-8", "surrogatepass"))
    if size > USER_METADATA_BYTES_MAX:
        raise MetadataTooLarge(size=size, max_size_allowed=USER_METADATA_BYTES_MAX)


_ENCODED_WORD: Final = re.compile(r"=\?([A-Za-z0-9_-]+)\?([BbQq])\?([!->@-~]*)\?=", re.ASCII)
_BETWEEN_WORDS: Final = re.compile(r"(\?=)[ \t]+(?==\?[A-Za-z0-9_-]+\?[BbQq]\?)", re.ASCII)
_Q_ESCAPE: Final = re.compile(rb"=([0-9A-Fa-f]{2})")
_CHARSETS: Final = {
    "utf-8": "utf-8",
    "utf8": "utf-8",
    "us-ascii": "ascii",
    "ascii": "ascii",
    "iso-8859-1": "latin-1",
}
_Q_TABLE: Final = {
    byte: chr(byte) if 0x21 <= byte <= 0x7E and chr(byte) not in "=?_" else f"={byte:02X}"
    for byte in range(256)
} | {0x20: "_"}


def decode_words(value: str) -> str:
    """Decode the RFC 2047 encoded words in a value. Malformed ones are left unchanged (s3 rule 4.6.4)."""
    if "=?" not in value:
        return value
    return _ENCODED_WORD.sub(_decode_word, _BETWEEN_WORDS.sub(r"\1", value))


def _decode_word(match: re.Match[str]) -> str:
    charset = _CHARSETS.get(match[1].lower())
    if charset is None:
        return match[0]
    payload = match[3].encode("ascii")
    try:
        if match[2] in "Bb":
            return binascii.a2b_base64(payload, strict_mode=True).decode(charset)
        plain = payload.replace(b"_", b" ")
        return _Q_ESCAPE.sub(lambda code: bytes([int(code[1], 16)]), plain).decode(charset)
    except ValueError:  # binascii.Error and UnicodeDecodeError
        return match[0]


def encode_words(value: str) -> str:
    """Return the value as a header shows it (s3 rule 4.6.3): plain, or one encoded word in UTF-8."""
    if value.isascii() and value.isprintable():
        return value
    raw = value.encode("utf-8", "surrogatepass")
    if any(category(character) == "Cc" for character in value):
        return _base64_word(raw)
    return f"=?UTF-8?Q?{''.join(map(_Q_TABLE.__getitem__, raw))}?="


def _base64_word(raw: bytes) -> str:
    return f"=?UTF-8?B?{binascii.b2a_base64(raw, newline=False).decode('ascii')}?="


def literal_words(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the user metadata that has RFC 2047 words, encoded once more, so that objstore stores the words themselves.

    It is empty if the metadata would then exceed its limit.
    """
    user = {name: headers[name].encode() for name in PLANS[tuple(headers)].metadata}
    size = sum(len(name) - _PREFIX_LENGTH + len(value) for name, value in user.items())
    words = {name: _base64_word(value) for name, value in user.items() if b"=?" in value}
    return words if size <= USER_METADATA_BYTES_MAX else {}


def comparable_text(value: str) -> str:
    """Return a metadata value without a server's encoding, and without the one that an application may have stored."""
    return decode_words(decode_words(value)).strip()
