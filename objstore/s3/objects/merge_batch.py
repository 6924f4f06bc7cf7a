"""MergeVersions, an objstore extension to S3: many small versions, markers and changes in one request.

Each entry has the headers of the single request that it stands for, and is decoded and authorized like that request.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum
from typing import Annotated, Final

import msgspec

from objstore.model.checksums.algorithms import Checksum
from objstore.model.errors import BadRequestError, HeaderSectionTooLarge
from objstore.model.limits import HEADER_SECTION_BYTES_MAX, KEY_BYTES_MAX
from objstore.model.merge import NO_STAMPS, Stamps
from objstore.s3.objects.leading_slashes import unreachable_key
from objstore.s3.reply import Reply
from objstore.s3.request import S3Request

__all__ = [
    "BATCH_BYTES_MAX",
    "BATCH_ENTRIES_MAX",
    "SUBRESOURCE",
    "EntryKind",
    "MergeBatch",
    "MergeEntry",
    "MergeOutcome",
    "check_headers",
    "decode_batch",
    "encode_outcomes",
]

SUBRESOURCE: Final = "merge-versions"
BATCH_ENTRIES_MAX: Final = 256
BATCH_BYTES_MAX: Final = 8 * 1024 * 1024
_ENTRY_HEADERS_MAX: Final = 64 * 1024
"""Characters in all headers of an entry. Encoded tags and user metadata can be longer than the headers of a single request."""
_ENCODED: Final = ("x-amz-tagging", "x-amz-meta-")


class EntryKind(Enum):
    """What an entry does with the version that its headers name."""

    OBJECT = "object"
    MARKER = "marker"
    UPDATE = "update"
    """Merges tags and lock into a version that is already there."""
    DELETE = "delete"
    FIRST_CATALOG = "first-catalog"
    """Creates or replaces the catalog object of an Iceberg warehouse."""
    CATALOG = "catalog"
    """Only replaces it."""


class MergeEntry(msgspec.Struct, frozen=True, array_like=True):
    """One change. `headers` has lower-case names and includes the merge headers."""

    kind: EntryKind
    key: Annotated[str, msgspec.Meta(min_length=1)]
    headers: Annotated[
        dict[Annotated[str, msgspec.Meta(max_length=8192)], str], msgspec.Meta(max_length=2048)
    ]
    body: bytes = b""
    checksum: Checksum | None = None
    stamps: Stamps = NO_STAMPS


class MergeOutcome(msgspec.Struct, frozen=True, array_like=True):
    """The result of one entry, with the status and error of the single request."""

    status: int = 200
    code: str = ""
    message: str = ""


class MergeBatch(msgspec.Struct, frozen=True, gc=False):
    """The input of the handler."""

    entries: Sequence[MergeEntry]
    rejects_leading_slashes: bool = False

    def check_key(self, entry: MergeEntry) -> None:
        if self.rejects_leading_slashes and entry.key.startswith("/"):
            raise unreachable_key(entry.key)


_DECODER: Final = msgspec.msgpack.Decoder(
    Annotated[list[MergeEntry], msgspec.Meta(max_length=BATCH_ENTRIES_MAX)]
)


def decode_batch(_request: S3Request, content: bytes) -> MergeBatch:
    try:
        entries: list[MergeEntry] = _DECODER.decode(content)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise BadRequestError(f"The body is not a list of merge entries: {error}") from error
    if any(len(entry.key.encode()) > KEY_BYTES_MAX for entry in entries):
        raise BadRequestError(f"A key is longer than {KEY_BYTES_MAX} bytes.")
    return MergeBatch(entries)


def check_headers(entry: MergeEntry) -> None:
    """Reject headers that a single request could not have, before they are parsed."""
    sizes = {name: len(name) + len(value) for name, value in entry.headers.items()}
    plain = sum(size for name, size in sizes.items() if not name.startswith(_ENCODED))
    if plain > HEADER_SECTION_BYTES_MAX or sum(sizes.values()) > _ENTRY_HEADERS_MAX:
        raise HeaderSectionTooLarge(max_size_allowed=HEADER_SECTION_BYTES_MAX)
    if any(name != name.lower() for name in sizes):
        raise BadRequestError("The header names of an entry must be in lower case.")


def encode_outcomes(outcomes: Sequence[MergeOutcome], _request: S3Request) -> Reply:
    return Reply(200, [(b"Content-Type", b"application/msgpack")], msgspec.msgpack.encode(outcomes))
