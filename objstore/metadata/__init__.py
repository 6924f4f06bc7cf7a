"""The catalog: the metadata of all object versions, multipart uploads and parts. It is a log-driven state machine in SQLite.

`Catalog` is the interface. `SqlCatalog` implements it on SQLite files (`CatalogStore`). DESIGN.md explains the design.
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
