"""Registration of the targets that `MINIO_NOTIFY_*` variables define."""

from __future__ import annotations

from collections.abc import Sequence

from objstore.model.errors import ObjstoreError
from objstore.model.targets import Target
from objstore.service.targets.registry import TargetRegistry

__all__ = ["register_environment_targets"]


async def register_environment_targets(
    registry: TargetRegistry, wanted: Sequence[Target], *, is_standalone: bool
) -> list[str]:
    """Store new and changed targets, and return lines for the banner. A failure does not stop the start.

    Only a standalone node removes the targets whose variables are gone. In a cluster, other nodes may still have them.
    """
    names = {target.name for target in wanted}
    try:
        for target in wanted:
            if await registry.find(target.name) != target:
                await registry.put(target)
        for target in await registry.list() if is_standalone else ():
            if target.source == "environment" and target.name not in names:
                await registry.remove(target.name)
    except ObjstoreError as error:
        return [f"NOT APPLIED   MINIO_NOTIFY_*: {error}; restart this node to try again"]
    return [f"SQS ARNs: {' '.join(target.arn('') for target in wanted)}"] if wanted else []
