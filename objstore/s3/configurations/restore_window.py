"""The restore window as a bucket configuration. It has no S3 operation: the admin API sets it."""

from __future__ import annotations

from typing import Final, NoReturn

from objstore.model.errors import InvariantError
from objstore.model.restore_window import RestoreWindow
from objstore.model.versioned import RecordCodec
from objstore.s3.configurations.kind import ConfigurationKind

__all__ = ["RESTORE_WINDOW"]


def _no_document(_: object) -> NoReturn:
    raise InvariantError("the restore window has no XML form")


RESTORE_WINDOW: Final = ConfigurationKind[RestoreWindow](
    subresource="restore-window",
    root="",
    parse=_no_document,
    render=_no_document,
    missing="",
    codec=RecordCodec(RestoreWindow, version=2),
    setting="restore_window",
)
