"""Names of namespaces and tables, and table locations.

A location is a key prefix without a trailing slash. It becomes part of a policy, so it can never contain a wildcard or a policy
variable: names are escaped, and locations that clients choose must consist of safe characters.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from objstore.iceberg.errors import BadRequest

__all__ = [
    "SEPARATOR",
    "Namespace",
    "TableName",
    "checked_name",
    "checked_namespace",
    "folder_of",
    "is_within",
    "key_of",
    "location_of",
    "uri_of",
]

Namespace = tuple[str, ...]

SEPARATOR: Final = "\x1f"
"""Between the levels of a namespace, in URLs and in the catalog object."""
NAME_BYTES_MAX: Final = 255
LEVELS_MAX: Final = 8
LOCATION_BYTES_MAX: Final = 512
"""Half of the longest key. Writers add partition values and file names."""

_CONTROL: Final = re.compile(r"[\x00-\x1f\x7f-\x9f]")
_ESCAPED: Final = re.compile(r"^\.|[^\w.-]")
_SEGMENT: Final = re.compile(r"[\w .~=+@,:!&'()\xa0-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff-]+")
"""Characters that neither a policy nor a client's URI parser interprets. Trino puts table names into locations unescaped."""
_URI: Final = re.compile(r"s3[an]?://([^/]*)/?(.*)", re.DOTALL)


class TableName(NamedTuple):
    """The identifier of a table or a view. The two share the names of a namespace."""

    namespace: Namespace
    name: str
    is_view: bool = False

    def __str__(self) -> str:
        return ".".join((*self.namespace, self.name))

    @property
    def kind(self) -> str:
        return "View" if self.is_view else "Table"

    @property
    def folder(self) -> str:
        return folder_of((*self.namespace, self.name))


def checked_name(name: str) -> str:
    if not 0 < len(name.encode()) <= NAME_BYTES_MAX or _CONTROL.search(name):
        raise BadRequest(
            f"Invalid name {name[:100]!r}: use 1 to {NAME_BYTES_MAX} bytes without control characters."
        )
    if name in {".", ".."}:
        raise BadRequest(f"Invalid name {name!r}: HTTP clients remove it from a URL's path.")
    return name


def checked_namespace(levels: Namespace) -> Namespace:
    if not 0 < len(levels) <= LEVELS_MAX:
        raise BadRequest(f"A namespace must have 1 to {LEVELS_MAX} levels.")
    if len(folder_of(tuple(map(checked_name, levels))).encode()) > LOCATION_BYTES_MAX:
        raise BadRequest(f"The namespace is longer than {LOCATION_BYTES_MAX} bytes as a folder.")
    return levels


def folder_of(levels: Namespace) -> str:
    """Return the key prefix whose permissions apply to a namespace, with a trailing slash. No two namespaces share one."""
    return "".join(_ESCAPED.sub(_escape, level) + "/" for level in levels)


def _escape(found: re.Match[str]) -> str:
    return "".join(f"~{byte:02X}" for byte in found[0].encode())


def key_of(bucket: str, uri: str) -> str:
    """Return the key that a URI names in the warehouse. Raises `BadRequest` for a foreign or unsafe one."""
    found = _URI.fullmatch(uri)
    if found is None or found[1] != bucket:
        raise BadRequest(f"The location {uri[:200]!r} must begin with s3://{bucket}/.")
    key = found[2].rstrip("/")
    segments = key.split("/")
    is_safe = all(_SEGMENT.fullmatch(one) and one not in {".", ".."} for one in segments)
    if not is_safe or segments[0] == ".objstore":
        raise BadRequest(
            f"The location {uri[:200]!r} must name a folder of the bucket other than .objstore. "
            "It can contain letters, digits, spaces and _.~=+@,:!&'()- but no empty, . or .. segment."
        )
    return key


def location_of(bucket: str, uri: str) -> str:
    key = key_of(bucket, uri)
    if len(key.encode()) > LOCATION_BYTES_MAX:
        raise BadRequest(
            f"The location is longer than {LOCATION_BYTES_MAX} bytes. "
            "Choose a shorter one. By default it contains the names of the namespace and the table."
        )
    return key


def uri_of(bucket: str, key: str) -> str:
    return f"s3://{bucket}/{key}"


def is_within(key: str, location: str) -> bool:
    """Return whether a key is a location or lies below it."""
    return key.startswith(location) and key[len(location) : len(location) + 1] in {"", "/"}
