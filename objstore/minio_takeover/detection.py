"""The decision whether a server's start goes through the takeover. Every start imports this module, so it imports little."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from objstore.config.settings import Settings
from objstore.config.volumes import concerns_minio

if TYPE_CHECKING:
    from objstore.model.targets import Target
    from objstore.server.launch import NodeOpener

__all__ = ["with_takeover"]


def with_takeover(
    open_node: NodeOpener, settings: Settings, targets: Sequence[Target] = ()
) -> NodeOpener:
    """Return an opener that runs the takeover around `open_node`, or `open_node` itself if this start does not involve MinIO.

    `targets` are the notification targets from `MINIO_NOTIFY_*` variables, to which imported buckets may refer.
    """
    if not _involves_minio(settings):
        return open_node
    from objstore.minio_takeover.start import open_with_takeover  # noqa: PLC0415 - see the module docstring

    return partial(open_with_takeover, open_node, targets=targets)


def _involves_minio(settings: Settings) -> bool:
    """Return whether the operator asks for an import, or a data directory has files of MinIO or of an earlier takeover."""
    directories = settings.storage.dirs
    if not directories:
        return False
    return settings.storage.import_minio or any(map(concerns_minio, directories))
