"""The change feed setting of a bucket. It has no S3 operation: the admin API reads and writes it."""

from __future__ import annotations

from typing import Final

from objstore.model.changes import FeedSettings
from objstore.model.versioned import RecordCodec
from objstore.s3.configurations.kind import ConfigurationKind

__all__ = ["CHANGE_FEED"]

CHANGE_FEED: Final = ConfigurationKind[FeedSettings](
    subresource="change-feed",
    codec=RecordCodec(FeedSettings, version=2),
    setting="feed",
)
