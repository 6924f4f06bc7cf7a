"""Responses for the bucket configurations that this store does not implement (s3 rule 6.1).

Tools read every configuration of a bucket on each run, and stop at any error other than S3's own "not set". So Get responds like
an unconfigured S3 bucket, and Delete succeeds. Put returns 501.

A configuration leaves this table when it enters `objstore.s3.configurations`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from msgspec import Struct

from objstore.model.errors import (
    NoSuchConfiguration,
    NotFound,
)

__all__ = ["DELETES_OF_NOTHING", "EMPTY_DOCUMENTS", "MISSING", "UNSET_SETTINGS", "UnsetSetting"]


class UnsetSetting(Struct, frozen=True):
    """An unimplemented configuration. Get raises `missing` if that is set, and otherwise returns the document `root`."""

    get: str
    """Name of the operation that reads it."""
    delete: str | None = None
    """Name of the operation that removes it; None where S3 has none."""
    missing: type[NotFound] | None = None
    delete_missing: type[NotFound] | None = None
    """The error of Delete; None responds with 204 (s3 rule 6.1.1)."""
    root: str = ""
    inner: str = ""


def _by_id(get: str, delete: str) -> UnsetSetting:
    """Describe a configuration that is addressed by ID. No ID exists (s3 rule 6.10)."""
    return UnsetSetting(
        get, delete, missing=NoSuchConfiguration, delete_missing=NoSuchConfiguration
    )


def _list(get: str, root: str) -> UnsetSetting:
    return UnsetSetting(get, root=root, inner="<IsTruncated>false</IsTruncated>")


UNSET_SETTINGS: Final[tuple[UnsetSetting, ...]] = (
    _by_id("GetBucketAnalyticsConfiguration", "DeleteBucketAnalyticsConfiguration"),
    _list("ListBucketAnalyticsConfigurations", "ListBucketAnalyticsConfigurationResult"),
    UnsetSetting(
        "GetBucketDefaultStorageClass",
        root="DefaultStorageClassConfiguration",
        inner="<DefaultStorageClass>STANDARD</DefaultStorageClass>",
    ),
    _by_id(
        "GetBucketIntelligentTieringConfiguration", "DeleteBucketIntelligentTieringConfiguration"
    ),
    _list(
        "ListBucketIntelligentTieringConfigurations",
        "ListBucketIntelligentTieringConfigurationsOutput",
    ),
    _by_id("GetBucketMetricsConfiguration", "DeleteBucketMetricsConfiguration"),
    _list("ListBucketMetricsConfigurations", "ListMetricsConfigurationsResult"),
)

EMPTY_DOCUMENTS: Final[Mapping[str, tuple[str, str]]] = {
    row.get: (row.root, row.inner) for row in UNSET_SETTINGS if row.missing is None
}
"""Root and content of the reads that succeed, by operation."""

DELETES_OF_NOTHING: Final[frozenset[str]] = frozenset(
    row.delete for row in UNSET_SETTINGS if row.delete is not None
)

MISSING: Final[Mapping[str, type[NotFound]]] = {
    name: error
    for row in UNSET_SETTINGS
    for name, error in ((row.get, row.missing), (row.delete, row.delete_missing))
    if name is not None and error is not None
}
"""The errors, by operation."""
