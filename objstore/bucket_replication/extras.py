"""The attributes of a version that other S3 stores may lack, and the headers of a replica without them. Pure.

Encryption and locks protect an object. They are left out only if the target's option `may_drop` names them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from objstore.outbound.errors import OutboundError
from objstore.outbound.fallbacks import Extra
from objstore.outbound.rejections import is_unsupported
from objstore.s3.objects.encryption import SSE_HEADER
from objstore.s3.objects.object_lock import LEGAL_HOLD_HEADER, MODE_HEADER, UNTIL_HEADER

__all__ = [
    "CLASS_HEADER",
    "EFFECTS",
    "ENCRYPTION",
    "LOCK",
    "LOCK_CHANGES",
    "PARTS",
    "READS",
    "REDIRECT",
    "REDIRECT_HEADER",
    "TAGS",
    "TAGS_HEADER",
    "TAG_CHANGES",
    "advise",
    "extras_of",
    "has_lock",
    "without",
]

TAGS_HEADER: Final = "x-amz-tagging"
CLASS_HEADER: Final = "x-amz-storage-class"
REDIRECT_HEADER: Final = "x-amz-website-redirect-location"

TAGS: Final = Extra(
    "tags", "replicas have no tags", (TAGS_HEADER,), codes=("InvalidTag",), varies=True
)
TAG_CHANGES: Final = Extra("tag-changes", "changed tags do not reach the replicas", varies=True)
REDIRECT: Final = Extra(
    "website-redirect", "replicas have no website redirect", (REDIRECT_HEADER,), varies=True
)
_CLASS: Final = Extra(
    "storage-class",
    "replicas get the destination's default storage class",
    (CLASS_HEADER, "storage class"),
    codes=("InvalidStorageClass",),
)
_KMS: Final = Extra("kms", "replicas of SSE-KMS objects get SSE-S3", ("kms",), varies=True)
ENCRYPTION: Final = Extra(
    "encryption",
    "replicas have only the encryption that the destination applies by itself",
    ("server-side-encryption", "server-side encryption", "server side encryption"),
    varies=True,
)
LOCK: Final = Extra(
    "lock",
    "replicas have no retention or legal hold",
    ("object-lock", "object lock", "objectlock"),
    varies=True,
)
LOCK_CHANGES: Final = Extra(
    "lock-changes", "changed retentions and legal holds do not reach the replicas", varies=True
)
PARTS: Final = Extra(
    "part-boundaries",
    "objects with uneven parts get equal parts, and another ETag",
    codes=("InvalidPart", "EntityTooSmall", "EntityTooLarge"),
)
READS: Final = Extra(
    "reads",
    "a scan, a retry or a change of tags or locks sends the whole object again",
    varies=True,
)
EFFECTS: Final = {
    one.name: one.effect
    for one in (TAGS, TAG_CHANGES, REDIRECT, _CLASS, _KMS, ENCRYPTION, LOCK, LOCK_CHANGES, PARTS, READS)
}  # fmt: skip
"""The names are stored, and appear in the status."""

_KMS_HEADERS: Final = (f"{SSE_HEADER}-aws-kms-key-id", f"{SSE_HEADER}-context")
_HEADERS: Final = {
    TAGS.name: (TAGS_HEADER,),
    REDIRECT.name: (REDIRECT_HEADER,),
    _CLASS.name: (CLASS_HEADER,),
    _KMS.name: _KMS_HEADERS,
    ENCRYPTION.name: (SSE_HEADER, *_KMS_HEADERS),
    LOCK.name: (MODE_HEADER, UNTIL_HEADER, LEGAL_HOLD_HEADER),
}


def has_lock(headers: Mapping[str, str]) -> bool:
    return MODE_HEADER in headers or headers.get(LEGAL_HOLD_HEADER) == "ON"


def extras_of(headers: Mapping[str, str], may_drop: Collection[str]) -> list[Extra]:
    """Return what an upload may leave out, the least valuable first."""
    may_weaken = _KMS.name in may_drop or ENCRYPTION.name in may_drop
    found = {
        _CLASS._replace(value=headers.get(CLASS_HEADER, "")): CLASS_HEADER in headers,
        REDIRECT: REDIRECT_HEADER in headers,
        TAGS: TAGS_HEADER in headers,
        _KMS: may_weaken and headers.get(SSE_HEADER) == "aws:kms",
        ENCRYPTION: ENCRYPTION.name in may_drop and SSE_HEADER in headers,
        LOCK: LOCK.name in may_drop and has_lock(headers),
    }
    return [extra for extra, is_optional in found.items() if is_optional]


def without(headers: Mapping[str, str], omitted: Iterable[Extra]) -> dict[str, str]:
    names = {extra.name for extra in omitted}
    dropped = {header for name in names for header in _HEADERS[name]}
    weaker = {SSE_HEADER: "AES256"} if _KMS.name in names else {}
    return {name: value for name, value in {**headers, **weaker}.items() if name not in dropped}


def advise(error: OutboundError, headers: Mapping[str, str], may_drop: Collection[str]) -> None:
    """Add to an error the values of `may_drop` that could avoid it."""
    used = extras_of(headers, (ENCRYPTION.name, LOCK.name))
    kept = [one for one in used if one not in extras_of(headers, may_drop)]
    named = [one for one in kept if one.is_mentioned_by(error)]
    if is_unsupported(error) and (suspects := named or (kept if error.status == 501 else [])):
        names = " or ".join(one.name for one in suspects)
        error.args = (f"{error}; the target's option `may_drop` can waive {names}",)
