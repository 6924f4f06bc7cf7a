"""Handlers for S3 features that this store does not implement: unset bucket configurations and restores.

Get and Delete respond as S3 does for a bucket that was never configured (s3 rule 6.1).
"""

from __future__ import annotations

from objstore.metadata.catalog import Catalog
from objstore.model.errors import (
    InvalidObjectState,
)
from objstore.s3.inputs import ObjectInput, UnsetSettingInput
from objstore.s3.objects.storage_class import ARCHIVES
from objstore.s3.outputs import EmptyOutput, UnsetSettingOutput
from objstore.s3.unset import MISSING
from objstore.service.ports import Call
from objstore.service.versions import shown_id, visible

__all__ = ["UnsetService"]


class UnsetService:
    """The handlers of unimplemented features."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog

    async def get_unset_setting(self, _: Call, request: UnsetSettingInput) -> UnsetSettingOutput:
        """Raise the operation's "not configured" error if it has one. Otherwise return its default document."""
        missing = MISSING.get(request.operation)
        if missing is not None:
            raise missing(bucket_name=request.bucket)
        return UnsetSettingOutput(request.operation)

    async def delete_unset_setting(self, _: Call, request: UnsetSettingInput) -> EmptyOutput:
        """Succeed without a change, except for configurations that have an ID (s3 rule 6.1.1)."""
        missing = MISSING.get(request.operation)
        if missing is not None:
            raise missing(bucket_name=request.bucket)
        return EmptyOutput()

    async def restore_object(self, call: Call, request: ObjectInput) -> EmptyOutput:
        """Report a restore as complete: objects in archive storage classes are always readable here (s3 rule 4.7.3)."""
        state = await self._catalog.find(call.bucket, request.key, request.version_id)
        version = visible(state, request.key, request.version_id, method="POST", now=call.now)
        if version.storage_class not in ARCHIVES:
            raise InvalidObjectState(
                "Restore is not allowed for the object's current storage class",
                storage_class=version.storage_class,
            )
        return EmptyOutput(shown_id(state.versioning, version.version_id))
