"""The catalog: the versions, uploads and parts of each bucket, as a state machine over a log, stored in SQLite.

`Catalog` is the interface. A node runs `SqlCatalog` over `CatalogStore`s. DESIGN.md explains the design.
"""

from objstore.metadata.catalog import Catalog, ListPage, UploadsPage, VersionsPage, VersionState
from objstore.metadata.lookups import SqlCatalog
from objstore.metadata.partitioning import PARTITIONS_COUNT, partition_of, partitions_of
from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from objstore.metadata.sqlite.reader import CatalogReader
from objstore.metadata.stores import CatalogStore
from objstore.observability.catalog_stats import CatalogStats

__all__ = [
    "CATALOG_FILE_NAME",
    "PARTITIONS_COUNT",
    "Catalog",
    "CatalogReader",
    "CatalogStats",
    "CatalogStore",
    "ListPage",
    "SqlCatalog",
    "UploadsPage",
    "VersionState",
    "VersionsPage",
    "partition_of",
    "partitions_of",
]
