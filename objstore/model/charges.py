"""Quota charges that several versions share: a renamed or restored version counts once together with its source.

A charge has a key, which is derived from the identity of its first version, and a row that counts its *holders*. Those are the
versions that usage counts: the ones in the bucket, and the ones that snapshots retain. `docs/formats/catalog.md` has the rows.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import xxhash
from msgspec import Struct

from objstore.model.names import ObjectKey, VersionId
from objstore.model.objects import Charge, ObjectVersion
from objstore.model.restore_window import CHARGES, RESERVED, object_key_of, parse_retired_id

__all__ = ["REWRITES_MAX", "Holders", "SourceAddress", "charge_for_copy", "charge_of"]

REWRITES_MAX: Final = 3
"""The holders of a charge whose data is not linked to that of its first version. All replicas must use the same value."""


class Holders(NamedTuple):
    """The number of versions that hold a charge."""

    versions: int = 0
    rewritten: int = 0


class SourceAddress(Struct, frozen=True, array_like=True):
    """The arguments with which `Catalog.find` returns an earlier version of a key."""

    version_id: VersionId
    is_retired: bool = False
    """Whether the version is in the restore window. Usage does not count it there."""
    snapshot: int = 0


def charge_of(version: ObjectVersion) -> Charge:
    """Return the charge that a version has inherited, or else its own. The result stays the same when the version is retired."""
    if version.charge is not None:
        return version.charge
    is_retired = version.key.startswith(RESERVED)
    version_id = parse_retired_id(version.version_id)[1] if is_retired else version.version_id
    identity = f"{version_id}:{version.last_modified}:{version.size}:{version.etag}"
    digest = xxhash.xxh3_64_digest(identity.encode())
    return Charge(ObjectKey(CHARGES + digest + object_key_of(version.key)))


def charge_for_copy(
    source: ObjectVersion, holders: Holders, *, is_counted: bool, is_linked: bool
) -> Charge | None:
    """Return the charge that a copy shares with its source, or None if the copy counts in full.

    A copy that is not linked takes space of its own, and so do links to it. Their limit bounds the space behind one charge.
    """
    charge = charge_of(source)
    is_rewritten = charge.is_rewritten or not is_linked
    if not (source.size and (is_counted or holders.versions)):
        return None
    if is_rewritten and holders.rewritten >= REWRITES_MAX:
        return None
    return Charge(charge.key, is_rewritten)
