"""URLs in responses: encoding of keys (s3 rule 1.2.12), and redirect targets that clients supply."""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import quote, urlsplit

from objstore.model.names import ObjectKey

__all__ = ["encode_key", "is_address", "with_query"]

_UNRESERVED = "/-._~"
_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f]")


def encode_key(key: ObjectKey) -> str:
    """Return a key as the path of a URL; `/` stays, everything else but unreserved characters is escaped."""
    return quote(key, safe=_UNRESERVED)


def is_address(text: str) -> bool:
    """Return whether a text is an absolute HTTP or HTTPS URL that is safe in a header."""
    if _CONTROL.search(text) is not None:
        return False
    try:
        parts = urlsplit(text)
    except ValueError:
        return False
    return parts.scheme in ("http", "https") and bool(parts.netloc)


def with_query(address: str, query: str) -> str:
    rest, mark, fragment = address.partition("#")
    return f"{rest}{'&' if '?' in rest else '?'}{query}{mark}{fragment}"
