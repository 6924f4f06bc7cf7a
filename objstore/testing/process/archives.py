"""Restores of archived objects (`aws_rules`).

A restore is stored as a file with three times: of its request, its completion and its expiry. Its state follows from comparing
them with the clock, so no job has to update it.
"""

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

_RETRIEVAL_MINUTES: Final = {
    "GLACIER": {"Expedited": 5, "Standard": 5 * 60, "Bulk": 12 * 60},
    "DEEP_ARCHIVE": {"Standard": 12 * 60, "Bulk": 48 * 60},
}
"""How long a restore takes, by archive storage class and retrieval tier. These are the upper ends of AWS's typical times."""
_DAYS_MAX: Final = 365_000
"""The longest life of a restored copy, about 1,000 years. The clock of a test server cannot be advanced further."""
_MS_PER_MINUTE: Final = 60_000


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
        """Return the value of the `x-amz-restore` header at the time `now`."""
        if now < self.ready:
            return b'ongoing-request="true"'
        return f'ongoing-request="false", expiry-date="{http_date(self.expires)}"'.encode()

    def element(self, now: Instant) -> bytes:
        """Return the XML element `RestoreStatus` of a listing at the time `now`."""
        is_in_progress = now < self.ready
        content = tag("IsRestoreInProgress", is_in_progress)
        if not is_in_progress:
            content += tag("RestoreExpiryDate", iso_date(self.expires))
        return nested("RestoreStatus", content).encode()


class Restores:
    """The restores of a test server's archived objects, with one file in `directory` for each restored version."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def find(self, bucket: BucketRecord, version: ObjectVersion, now: Instant) -> Restore | None:
        """Return the version's restore if it is in progress or complete at `now`, or None if there is none or it has expired."""
        path = self._path(bucket, version)
        if not path.exists():
            return None
        restore = Restore(*json.loads(path.read_bytes()))
        # A test can set the clock back to before the request.
        if restore.requested <= now < restore.expires:
            return restore
        return None

    def require_readable(self, bucket: BucketRecord, version: ObjectVersion, now: Instant) -> None:
        """Raise `InvalidObjectState` if the version is archived and has no completed restore."""
        is_archived = version.storage_class in _RETRIEVAL_MINUTES
        if not is_archived:
            return
        restore = self.find(bucket, version, now)
        if restore is None or now < restore.ready:
            raise errors.InvalidObjectState(storage_class=version.storage_class)

    def begin(
        self, bucket: BucketRecord, version: ObjectVersion, request: Element, now: Instant
    ) -> int:
        """Begin a restore, move it to a faster tier, or set a new expiry of a completed one.

        `request` is the XML body of RestoreObject. Return the HTTP status: 202 while the restore is in progress, and 200 if it
        is complete. Raises `RestoreAlreadyInProgress` if the request would not make a running restore finish sooner.
        """
        job_parameters = request.child("GlacierJobParameters") or request
        tier = job_parameters.text_of("Tier") or "Standard"
        minutes_by_tier = _RETRIEVAL_MINUTES.get(version.storage_class, {})
        days = int(request.text_of("Days") or 0)
        if tier not in minutes_by_tier:
            raise errors.InvalidArgument(f"{version.storage_class} has no retrieval tier {tier}.")
        if not 0 < days <= _DAYS_MAX:
            raise errors.MalformedXml(f"A restore needs Days, from 1 to {_DAYS_MAX}.")
        requested = now
        ready = Instant(now + minutes_by_tier[tier] * _MS_PER_MINUTE)
        earlier = self.find(bucket, version, now)
        if earlier is not None:
            if now < earlier.ready <= ready:
                raise RestoreAlreadyInProgress
            requested = earlier.requested
            ready = min(ready, earlier.ready)
        # The copy lasts for `days` from when it is available, rounded up to the next midnight UTC.
        available_day = max(now, ready) // MS_PER_DAY
        expires = Instant((available_day + days + 1) * MS_PER_DAY)
        self._store(bucket, version, Restore(requested=requested, ready=ready, expires=expires))
        return 202 if now < ready else 200

    def _store(self, bucket: BucketRecord, version: ObjectVersion, restore: Restore) -> None:
        """Write the file of a restore atomically, because the test may kill the server at any moment."""
        self._directory.mkdir(exist_ok=True)
        draft = self._directory / "draft"
        draft.write_text(json.dumps(list(restore)), encoding="ascii")
        draft.replace(self._path(bucket, version))

    def _path(self, bucket: BucketRecord, version: ObjectVersion) -> Path:
        """Return the file for a version's restore. It differs for each write of a key, so an overwritten object has none."""
        write_identity = (version.version_id, version.sequence, version.last_modified, version.etag)
        identity = repr((bucket.bucket_id, version.key, write_identity))
        return self._directory / hashlib.sha256(identity.encode()).hexdigest()
