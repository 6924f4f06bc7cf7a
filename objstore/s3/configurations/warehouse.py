"""The Iceberg warehouse setting of a bucket. It has no S3 operation: the admin API reads and writes it."""

from __future__ import annotations

from typing import Final

from objstore.model.buckets.warehouse import SUBRESOURCE, Warehouse
from objstore.model.versioned import RecordCodec
from objstore.s3.configurations.kind import ConfigurationKind

__all__ = ["WAREHOUSE"]

WAREHOUSE: Final = ConfigurationKind[Warehouse](
    subresource=SUBRESOURCE,
    codec=RecordCodec(Warehouse, version=1),
    consumers=lambda _: (),  # The new settings revision wakes bucket replication in every partition.
)
