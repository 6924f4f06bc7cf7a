"""Object tagging operations (s3 rule 4.8)."""

from __future__ import annotations

from objstore.metadata.catalog import Catalog, VersionState
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey, VersionId
from objstore.model.objects import ObjectVersion, Tags
from objstore.s3.inputs import ObjectInput, PutObjectTaggingInput
from objstore.s3.outputs import EmptyOutput, TaggingOutput
from objstore.service.objects.attribute_updates import AttributeUpdater
from objstore.service.ports import Call
from objstore.service.versions import shown_id, visible

__all__ = ["TaggingService"]


class TaggingService:
    """GetObjectTagging, PutObjectTagging, DeleteObjectTagging."""

    def __init__(self, catalog: Catalog, updater: AttributeUpdater) -> None:
        self._catalog = catalog
        self._updater = updater

    async def get_object_tagging(self, call: Call, request: ObjectInput) -> TaggingOutput:
        state = await self._catalog.find(call.bucket, request.key, request.version_id)
        call.permission.to_use(state.version)
        version = visible_for_tags(
            state, request.key, request.version_id, method="GET", now=call.now
        )
        return TaggingOutput(version.tags, shown_id(state.versioning, version.version_id))

    async def put_object_tagging(self, call: Call, request: PutObjectTaggingInput) -> EmptyOutput:
        return await self._set(call, request.key, request.version_id, request.tags, "PUT")

    async def delete_object_tagging(self, call: Call, request: ObjectInput) -> EmptyOutput:
        return await self._set(call, request.key, request.version_id, (), "DELETE")

    async def _set(
        self, call: Call, key: ObjectKey, version_id: VersionId | None, tags: Tags, method: str
    ) -> EmptyOutput:
        state = await self._catalog.find(call.bucket, key, version_id)
        call.permission.to_use(state.version)
        version = visible_for_tags(state, key, version_id, method=method, now=call.now)
        return EmptyOutput(await self._updater.update(call, version, version_id, tags=tags))


def visible_for_tags(
    state: VersionState,
    key: ObjectKey,
    version_id: VersionId | None,
    *,
    method: str,
    now: Instant,
) -> ObjectVersion:
    """Like `visible`, but even a current delete marker gives 405 (s3 rule 4.8.4)."""
    version = state.version
    if version is not None and version.is_delete_marker:
        return visible(state, key, version.version_id, method=method, now=now)
    return visible(state, key, version_id, method=method, now=now)
