"""Versioning rules: the object version that a request sees, and the version ID in its response (s3 rule 4.15)."""

from __future__ import annotations

import msgspec

from objstore.metadata.catalog import VersionState
from objstore.model.errors import DeleteMarkerNotAllowed, NoSuchKey, NoSuchVersion
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey, VersionId
from objstore.model.objects import ObjectVersion, Versioning

__all__ = ["dated", "key_text", "shown_id", "visible", "written_id"]


def key_text(key: ObjectKey) -> str:
    return key.decode("utf-8")


def shown_id(versioning: Versioning, version_id: VersionId) -> VersionId | None:
    """Return the version ID for a read response: None if the bucket never had versioning (s3 rule 4.4.5)."""
    return None if versioning is Versioning.UNSET else version_id


def written_id(versioning: Versioning, version_id: VersionId) -> VersionId | None:
    """Return the version ID for a write response: None unless versioning is enabled (s3 rule 4.15.3)."""
    return version_id if versioning is Versioning.ENABLED else None


def dated(version: ObjectVersion, now: Instant) -> ObjectVersion:
    """Return the version with its last-modified time capped at `now` (RFC 9110, section 8.8.2.1).

    The stored time can be in the future, because it increases with each version of a key even if the clock is set back.
    """
    if version.last_modified <= now:
        return version
    return msgspec.structs.replace(version, last_modified=now)


def visible(
    state: VersionState,
    key: ObjectKey,
    version_id: VersionId | None,
    *,
    method: str,
    now: Instant,
) -> ObjectVersion:
    """Return the object that a request addresses, with its last-modified time capped at `now`.

    Raises `NoSuchKey`, `NoSuchVersion`, or `DeleteMarkerNotAllowed` for a delete marker requested by ID (s3 rule 4.15.5). An
    error about a delete marker carries the values of its response headers.
    """
    version = state.version
    if version is None:
        if version_id is None:
            raise NoSuchKey(key=key_text(key))
        raise NoSuchVersion(key=key_text(key), version_id=version_id)
    version = dated(version, now)
    if not version.is_delete_marker:
        return version
    if version_id is None:
        raise NoSuchKey(key=key_text(key), header_delete_marker=version.version_id)
    raise DeleteMarkerNotAllowed(
        method=method,
        resource_type="DeleteMarker",
        header_delete_marker=version.version_id,
        header_last_modified=version.last_modified,
    )
