"""The records that the importer's modules exchange, and the interface of a source."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager
from typing import Final, Literal, NamedTuple, Protocol, runtime_checkable

__all__ = [
    "DAMAGED",
    "NULL",
    "VERIFIED",
    "Attributes",
    "BucketSource",
    "Claim",
    "Content",
    "DamageError",
    "Difference",
    "ItemError",
    "Piece",
    "Setting",
    "Source",
    "Version",
]

NULL: Final = "null"
VERIFIED: Final = ":verified"
"""A pseudo-header with which a source says that it verifies the body itself. No server can send this name."""
DAMAGED: Final = (
    "its data does not match its ETag, and no parity can repair it; add any missing drive, or restore it from a backup. "
    "If a plain file was edited, or MinIO ran in its no-compat mode, use --ignore-etags"
)

Difference = Literal[
    "missing", "extra", "content", "metadata", "tags", "lock", "etag", "date", "order", "unverified"
]


class ItemError(Exception):
    """One version, bucket or identity cannot be imported now. The message is the reason."""

    def __init__(self, reason: str, differences: Sequence[Difference] = ()) -> None:
        super().__init__(reason)
        self.differences = differences


class DamageError(ItemError):
    """Bytes of the source do not match their digest, or cannot be decoded."""


class Version(NamedTuple):
    """A listed object version or delete marker."""

    key: bytes
    version_id: str
    """The ID at the destination."""
    mtime: int
    """Milliseconds since the Unix epoch."""
    size: int = 0
    etag: str = ""
    """Without quotes. Empty for a marker and for a file."""
    is_marker: bool = False
    source_id: str = NULL
    """Differs from `version_id` if objstore cannot store the source's ID. For a file, it is the status change time."""
    is_latest: bool = True
    tags: str | None = None
    lock: str | None = None
    """As in `Attributes`, or None if the listing does not include them."""
    obstacle: str = ""
    """A reason for which reading it will probably fail."""

    @property
    def shown_id(self) -> str:
        return self.source_id if self.etag or self.is_marker else self.version_id

    @property
    def identity(self) -> tuple[str, int, int, str, bool]:
        """The values that change when a null version is replaced."""
        return self.version_id, self.mtime, self.size, self.etag, self.is_marker


class Attributes(NamedTuple):
    """The mutable state of a version, in canonical text that is empty if nothing is set."""

    tags: str = ""
    """A sorted query string."""
    lock: str = ""
    """`MODE/SECONDS/HOLD`, where each part may be empty."""


class Claim(NamedTuple):
    """The journal's record that the importer has written a version, or was about to."""

    version: Version
    """As listed by the source."""
    stored_mtime: int
    """Its date at the destination."""
    stored_etag: str
    """Empty until a file has been copied."""
    attributes: Attributes = Attributes()
    """What the importer last wrote."""
    is_done: bool = False

    def covers(self, present: Version) -> bool:
        """Return whether a version at the destination is this one.

        The destination lists whole seconds, and lists a future date as the present.
        """
        own, ahead_s = self.version, self.stored_mtime // 1000 - present.mtime // 1000
        return (
            (own.version_id, own.is_marker, own.size)
            == (present.version_id, present.is_marker, present.size)
            and self.stored_etag in ("", present.etag)
            and (own.version_id != NULL or ahead_s == 0 or (ahead_s > 0 and self.is_done))
        )


class Piece(NamedTuple):
    """A part of an object: a byte range, or the source's own part of this number if `size` is None."""

    number: int
    start: int = 0
    size: int | None = None


class Content(NamedTuple):
    """An open body with its S3 response headers."""

    headers: Mapping[str, str]
    size: int
    chunks: AsyncIterator[bytes]


class Setting(NamedTuple):
    """One configuration of a bucket. Its body is empty if the bucket has none."""

    body: bytes = b""
    minimum_size: str = ""
    """The header of a lifecycle configuration, unless it has the default value."""
    server: str = ""
    warnings: tuple[str, ...] = ()
    """What the translation changed."""


class Source(Protocol):
    """One bucket or directory. Methods raise `OutboundError` or `ItemError`."""

    lists_attributes: bool
    """Whether the last listing showed all tags and locks."""

    def pages(self) -> AsyncIterator[list[Version]]:
        """Yield all versions. The iterator ends without an error only if the listing is complete."""
        ...

    def open(
        self, version: Version, piece: Piece | None = None
    ) -> AbstractAsyncContextManager[Content]:
        """Read exactly the listed version, or fail."""
        ...

    async def describe(self, version: Version) -> tuple[Mapping[str, str], int]:
        """Return the headers of a version, and the number of its original parts, or 0 if they cannot be read."""
        ...

    async def require_readable(self, version: Version) -> None: ...

    async def tags(self, version: Version) -> str: ...

    async def attributes(self, version: Version) -> Attributes: ...

    async def is_deleted(self, version: Version) -> bool:
        """Return True only if the source explicitly confirms that the version does not exist."""
        ...


@runtime_checkable
class BucketSource(Source, Protocol):
    """A source that has configurations."""

    name: str
    versioning: str | None
    """`Enabled`, `Suspended`, empty if it was never enabled, or None if that is unknown."""
    is_locked: bool
    """False if the bucket is known to have no object lock."""
    lists_versions: bool
    has_configuration: bool
    """False if its configurations are lost, which the source has reported."""

    async def document(self, name: str) -> Setting | None:
        """Return a subresource as a server sends it, or None if access is denied."""
        ...
