"""Storage classes, which are labels in this single-tier store (s3 rule 4.7). Only `REDUCED_REDUNDANCY` changes redundancy.

Nothing is archived, and all data is readable immediately. Tools act on the label, however: they skip `GLACIER` and `DEEP_ARCHIVE`
objects when downloading, or request a restore and wait for it to complete. Objects of these classes are therefore shown as
`GLACIER_IR`, with a completed restore.
"""

from __future__ import annotations

from typing import Final

from objstore.model.errors import InvalidStorageClass
from objstore.s3.request import Headers

__all__ = ["ARCHIVES", "REDUCED", "RESTORED", "STANDARD", "shown_class", "storage_class_of"]

STANDARD: Final = "STANDARD"
REDUCED: Final = "REDUCED_REDUNDANCY"
"""Survives one loss, and takes fewer bytes."""
ARCHIVES: Final = frozenset({"GLACIER", "DEEP_ARCHIVE"})
"""Classes that S3 does not read without a restore."""
_READ_AT_ONCE: Final = "GLACIER_IR"
_TAKEN: Final = ARCHIVES | {
    STANDARD,
    REDUCED,
    "STANDARD_IA",
    "ONEZONE_IA",
    "INTELLIGENT_TIERING",
    _READ_AT_ONCE,
}
RESTORED: Final = b'ongoing-request="false", expiry-date="Thu, 31 Dec 2099 00:00:00 GMT"'
"""What `x-amz-restore` says of an object of `ARCHIVES`; some clients want a date."""


def storage_class_of(headers: Headers) -> str:
    """Read `x-amz-storage-class`; empty where it is not there.

    Raises `InvalidStorageClass` for one that is unknown or cannot be honoured.
    """
    value = headers.get("x-amz-storage-class")
    if value is None:
        return ""
    if value not in _TAKEN:
        raise InvalidStorageClass(storage_class_requested=value)
    return value


def shown_class(kept: str) -> str:
    """Return the class that answers show for the one that is kept."""
    return _READ_AT_ONCE if kept in ARCHIVES else kept
