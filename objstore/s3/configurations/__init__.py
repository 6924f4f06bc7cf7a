"""Registry of bucket configurations: one `ConfigurationKind` for each subresource that the generic handlers serve."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from objstore.s3.configurations.access_logging import ACCESS_LOGGING
from objstore.s3.configurations.bucket_replication import REPLICATION
from objstore.s3.configurations.change_feed import CHANGE_FEED
from objstore.s3.configurations.cors import CORS
from objstore.s3.configurations.encryption import ENCRYPTION
from objstore.s3.configurations.kind import ConfigurationKind
from objstore.s3.configurations.lifecycle import LIFECYCLE
from objstore.s3.configurations.notification import NOTIFICATION
from objstore.s3.configurations.object_lock import OBJECT_LOCK
from objstore.s3.configurations.ownership import OWNERSHIP_CONTROLS
from objstore.s3.configurations.public_access_block import PUBLIC_ACCESS_BLOCK
from objstore.s3.configurations.restore_window import RESTORE_WINDOW
from objstore.s3.configurations.transfer_settings import ACCELERATE, REQUEST_PAYMENT
from objstore.s3.configurations.warehouse import WAREHOUSE
from objstore.s3.configurations.website import WEBSITE

__all__ = ["ADMIN_KINDS", "KINDS", "LOGGED"]

KINDS: Final[Mapping[str, ConfigurationKind[Any]]] = {
    kind.subresource: kind
    for kind in (
        ACCESS_LOGGING,
        CORS,
        ENCRYPTION,
        LIFECYCLE,
        NOTIFICATION,
        OBJECT_LOCK,
        OWNERSHIP_CONTROLS,
        PUBLIC_ACCESS_BLOCK,
        REPLICATION,
        ACCELERATE,
        REQUEST_PAYMENT,
        WEBSITE,
    )
}
"""By subresource."""

ADMIN_KINDS: Final[tuple[ConfigurationKind[Any], ...]] = (CHANGE_FEED, RESTORE_WINDOW, WAREHOUSE)
"""Kinds that only the admin API reads and writes."""

LOGGED: Final = frozenset(
    kind.subresource for kind in (CHANGE_FEED, *(k for k in KINDS.values() if k.consumers))
)
"""The commands for a bucket with one of these configurations carry an `Actor`."""
