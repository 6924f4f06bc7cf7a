"""Restores of archived objects (`aws_rules`). A restore is three times in a file, so the clock alone decides its state."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from typing import Final, NamedTuple

from objstore.model import errors
from objstore.model.instant import MS_PER_DAY, Instant
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.s3.errors import S3ErrorCode
from objstore.s3.syntax.dates import http_date, iso_date
from objstore.s3.syntax.xml import Element, nested, tag

__all__ = ["ERRORS", "Restore", "Restores"]

_MINUTES: Final = {
    "GLACIER": {"Expedited": 5, "Standard": 5 * 60, "Bulk": 12 * 60},
    "DEEP_ARCHIVE": {"Standard": 12 * 60, "Bulk": 48 * 60},
}
"""The upper end of AWS's typical retrieval times."""
_DAYS_MAX: Final = 365_000


class RestoreAlreadyInProgress(errors.Conflict):
    """The object is being restored, in the same tier or a faster one."""


ERRORS: Final[dict[type[errors.ObjstoreError], S3ErrorCode]] = {
    RestoreAlreadyInProgress: S3ErrorCode(
        "RestoreAlreadyInProgress", 409, "Object restore is already in progress"
    )
}


class Restore(NamedTuple):
    """The temporary copy of an archived version."""

    requested: Instant
    ready: Instant
    expires: Instant

    def header(self, now: Instant) -> bytes:
        if now < self.ready:
            return b'ongoing-request="true"'
        return f'ongoing-request="false", expiry-date="{http_date(self.expires)}"'.encode()

    def element(self, now: Instant) -> bytes:
        expiry = "" if now < self.ready else tag("RestoreExpiryDate", iso_date(self.expires))
        return nested("RestoreStatus", tag("IsRestoreInProgress", not expiry) + expiry).encode()


class Restores:
    """The restores of a test server."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def find(self, bucket: BucketRecord, version: ObjectVersion, now: Instant) -> Restore | None:
        path = self._path(bucket, version)
        restore = Restore(*json.loads(path.read_bytes())) if path.exists() else None
        return restore if restore and restore.requested <= now < restore.expires else None

    def require_readable(self, bucket: BucketRecord, version: ObjectVersion, now: Instant) -> None:
        if version.storage_class in _MINUTES:
            restore = self.find(bucket, version, now)
            if restore is None or now < restore.ready:
                raise errors.InvalidObjectState(storage_class=version.storage_class)

    def begin(
        self, bucket: BucketRecord, version: ObjectVersion, request: Element, now: Instant
    ) -> int:
        """Begin a restore, move it to a faster tier, or set a new expiry of a completed one. Return the HTTP status."""
        tier = (request.child("GlacierJobParameters") or request).text_of("Tier") or "Standard"
        minutes = _MINUTES.get(version.storage_class, {}).get(tier)
        days = int(request.text_of("Days") or 0)
        if minutes is None:
            raise errors.InvalidArgument(f"{version.storage_class} has no retrieval tier {tier}.")
        if not 0 < days <= _DAYS_MAX:
            raise errors.MalformedXml(f"A restore needs Days, from 1 to {_DAYS_MAX}.")
        requested, ready = now, now + minutes * 60_000
        if earlier := self.find(bucket, version, now):
            if now < earlier.ready <= ready:
                raise RestoreAlreadyInProgress
            requested, ready = earlier.requested, min(ready, earlier.ready)
        expires = (max(now, ready) // MS_PER_DAY + days + 1) * MS_PER_DAY
        self._directory.mkdir(exist_ok=True)
        draft = self._directory / "draft"  # The test may kill the server at any moment.
        draft.write_text(json.dumps([requested, ready, expires]), encoding="ascii")
        draft.replace(self._path(bucket, version))
        return 202 if now < ready else 200

    def _path(self, bucket: BucketRecord, version: ObjectVersion) -> Path:
        write = (version.version_id, version.sequence, version.last_modified, version.etag)
        name = repr((bucket.bucket_id, version.key, write))
        return self._directory / hashlib.sha256(name.encode()).hexdigest()
