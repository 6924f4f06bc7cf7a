"""The setting that makes a bucket an Iceberg warehouse, and the object that it reserves (`objstore.iceberg`)."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord, ObjectVersion

__all__ = [
    "BASE",
    "FOLLOWS",
    "ICEBERG_CATALOG_KEY",
    "REPLICA_OF",
    "SUBRESOURCE",
    "Warehouse",
    "base_of",
    "is_reserved",
    "is_warehouse",
    "stamp_of",
]

SUBRESOURCE: Final = "iceberg"
ICEBERG_CATALOG_KEY: Final = ObjectKey(b".objstore/iceberg-catalog.json")
"""Holds the namespaces and table pointers of a warehouse."""
REPLICA_OF: Final = "replica-of"
FOLLOWS: Final = "follows"
BASE: Final = "base"
"""The names of the catalog object's user metadata, which holds stamps."""


class Warehouse(Struct, frozen=True, array_like=True):
    """The configuration of a warehouse."""

    credential_s: int = 12 * 3600
    """The lifetime of vended credentials. Some clients never refresh them."""


def is_warehouse(bucket: BucketRecord) -> bool:
    return bucket.has_configuration(SUBRESOURCE)


def is_reserved(bucket: BucketRecord, key: bytes) -> bool:
    """Return whether only the Iceberg catalog and restores may change an object."""
    return key == ICEBERG_CATALOG_KEY and is_warehouse(bucket)


def stamp_of(bucket: BucketRecord, catalog: ObjectVersion) -> str:
    """Return the identity of a catalog version on all sites. The stamps of one bucket sort by time."""
    own = f"{bucket.bucket_id.hex()}-{catalog.last_modified:015d}-{catalog.version_id}"
    return _replica_stamp(catalog) or own


def base_of(catalog: ObjectVersion) -> str:
    """Return the stamp of the last replica that a catalog version is, or builds on. Empty if there is none."""
    return _replica_stamp(catalog) or dict(catalog.user).get(BASE, "")


def _replica_stamp(catalog: ObjectVersion) -> str:
    is_replica = catalog.origin is not None and catalog.origin.is_replica
    return dict(catalog.user).get(REPLICA_OF, "") if is_replica else ""
