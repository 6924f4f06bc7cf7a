"""The restore window as a bucket configuration. It has no S3 operation: the admin API sets it."""

from __future__ import annotations

from typing import Final

from objstore.model.restore_window import RestoreWindow
from objstore.model.versioned import RecordCodec
from objstore.s3.configurations.kind import ConfigurationKind

__all__ = ["RESTORE_WINDOW"]


RESTORE_WINDOW: Final = ConfigurationKind[RestoreWindow](
    subresource="restore-window",
    codec=RecordCodec(RestoreWindow, version=2),
    setting="restore_window",
)
