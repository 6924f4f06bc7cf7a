"""The setting that makes a bucket an Iceberg warehouse, and the object that it reserves (`objstore.iceberg`)."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from objstore.model.names import ObjectKey
from objstore.model.objects import BucketRecord

__all__ = ["ICEBERG_CATALOG_KEY", "SUBRESOURCE", "Warehouse", "is_reserved", "is_warehouse"]

SUBRESOURCE: Final = "iceberg"
ICEBERG_CATALOG_KEY: Final = ObjectKey(b".objstore/iceberg-catalog.json")
"""Holds the namespaces and table pointers of a warehouse."""


class Warehouse(Struct, frozen=True, array_like=True):
    """The configuration of a warehouse."""

    credential_s: int = 12 * 3600
    """The lifetime of vended credentials. Some clients never refresh them."""


def is_warehouse(bucket: BucketRecord) -> bool:
    return bucket.has_configuration(SUBRESOURCE)


def is_reserved(bucket: BucketRecord, key: bytes) -> bool:
    """Return whether only the Iceberg catalog and restores may change an object."""
    return key == ICEBERG_CATALOG_KEY and is_warehouse(bucket)
