"""The decision whether a start needs the takeover. Every start imports this module, so it imports little."""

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
    if any(settings.storage.import_minio or concerns_minio(one) for one in settings.storage.dirs):
        from objstore.minio_takeover.start import open_imported  # noqa: PLC0415

        return partial(open_imported, open_node, targets=targets)
    return open_node
