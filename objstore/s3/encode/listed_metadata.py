"""MinIO's listing extension `metadata=true`: each entry also has the object's metadata and tags."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Final
from urllib.parse import urlencode

from objstore.s3.metadata import DEFAULT_CONTENT_TYPE, encode_words
from objstore.s3.outputs import ListedMetadata
from objstore.s3.xml import tag

__all__ = ["with_metadata"]

_ELEMENT_NAME: Final = re.compile(r"[A-Za-z0-9._-]+")
"""A metadata name becomes an element name, so one with other characters cannot be listed."""


def with_metadata(entries: Iterable[str], metadata: Sequence[ListedMetadata]) -> str:
    """Join rendered listing entries, adding the metadata before the closing tag of each."""
    parts: list[str] = []
    for entry, found in zip(entries, metadata, strict=True):
        end = entry.rindex("</")
        parts += (entry[:end], _elements(found), entry[end:])
    return "".join(parts)


def _elements(found: ListedMetadata) -> str:
    tags = tag("UserTags", urlencode(sorted(found.tags))) if found.tags else ""
    system = found.system
    if system is None:
        return tags
    headers = {
        "content-type": system.content_type or DEFAULT_CONTENT_TYPE,
        "cache-control": system.cache_control,
        "content-disposition": system.content_disposition,
        "content-encoding": system.content_encoding,
        "content-language": system.content_language,
        "expires": system.expires,
    }
    for name, value in found.user:
        if _ELEMENT_NAME.fullmatch(name):
            headers["X-Amz-Meta-" + "-".join(map(str.capitalize, name.split("-")))] = value
    inner = "".join(tag(name, encode_words(value)) for name, value in headers.items() if value)
    return f"<UserMetadata>{inner}</UserMetadata>{tags}"
