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
"""Survives only one loss, and takes less space."""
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
"""The `x-amz-restore` header of an object in `ARCHIVES`. Some clients require an expiry date."""


def storage_class_of(headers: Headers) -> str:
    """Parse `x-amz-storage-class`; empty if it is absent. Raises `InvalidStorageClass` for an unsupported class."""
    value = headers.get("x-amz-storage-class")
    if value is None:
        return ""
    if value not in _TAKEN:
        raise InvalidStorageClass(storage_class_requested=value)
    return value


def shown_class(kept: str) -> str:
    return _READ_AT_ONCE if kept in ARCHIVES else kept
