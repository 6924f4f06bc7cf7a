"""The wire protocol by which import and bucket replication store versions with their original identity.

Headers on PutObject, CompleteMultipartUpload and DeleteObject merge one version. The operation MergeVersions merges many small
ones in one request. `docs/formats/merge.md` describes both.
"""

from __future__ import annotations

import re
from typing import Final

from objstore.model.errors import BadRequestError
from objstore.model.instant import Instant
from objstore.model.merge import Provenance
from objstore.model.names import VersionId, is_version_id
from objstore.s3.request import Headers
from objstore.s3.syntax.arguments import invalid_argument

__all__ = [
    "ETAG",
    "LEGACY_NAME_HEADER",
    "MERGE_HEADERS",
    "STATUS_HEADER",
    "VERSION_ID_HEADER",
    "merge_headers",
    "provenance_of",
]

VERSION_ID_HEADER: Final = "x-amz-merge-version-id"
MTIME_HEADER: Final = "x-amz-merge-mtime"
ETAG_HEADER: Final = "x-amz-merge-etag"
STATUS_HEADER: Final = "x-amz-replication-status"
LEGACY_NAME_HEADER: Final = "x-amz-merge-legacy-name"
"""Lets root create a bucket whose name has capitals or underscores."""
MERGE_HEADERS: Final = (VERSION_ID_HEADER, MTIME_HEADER, ETAG_HEADER)

ETAG: Final = re.compile(r"[0-9A-Za-z._-]{0,128}", re.ASCII)
_MTIME: Final = re.compile(r"[0-9]{1,15}", re.ASCII)


def merge_headers(provenance: Provenance) -> dict[str, str]:
    """Return the headers that make a write a merge."""
    headers = {
        VERSION_ID_HEADER: provenance.version_id,
        MTIME_HEADER: str(provenance.last_modified),
    }
    if provenance.etag:
        headers[ETAG_HEADER] = provenance.etag
    if provenance.is_replica:
        headers[STATUS_HEADER] = "REPLICA"
    return headers


def provenance_of(headers: Headers) -> Provenance | None:
    """Return the identity that a write asks to keep, or None for an ordinary write."""
    if not (VERSION_ID_HEADER in headers or MTIME_HEADER in headers or ETAG_HEADER in headers):
        return None
    version_id, mtime = headers.get(VERSION_ID_HEADER, ""), headers.get(MTIME_HEADER, "")
    etag = headers.get(ETAG_HEADER, "")
    if not is_version_id(version_id):
        message = "Invalid version id specified"
        raise invalid_argument(message, name=VERSION_ID_HEADER, value=version_id)
    if _MTIME.fullmatch(mtime) is None:
        message = "The modification time must be given in milliseconds since 1970."
        raise invalid_argument(message, name=MTIME_HEADER, value=mtime)
    if ETAG.fullmatch(etag) is None:
        raise invalid_argument(
            "The ETag must be given without quotes.", name=ETAG_HEADER, value=etag
        )
    if "if-match" in headers or "if-none-match" in headers:
        raise BadRequestError("A merge cannot be conditional. Remove If-Match and If-None-Match.")
    is_replica = headers.get(STATUS_HEADER) == "REPLICA"
    return Provenance(VersionId(version_id), Instant(int(mtime)), etag, is_replica)
