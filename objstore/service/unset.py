"""Handlers for S3 features that this store does not implement: unset bucket configurations and restores.

Get and Delete respond as S3 does for a bucket that was never configured (s3 rule 6.1).
"""

from __future__ import annotations

from objstore.metadata.catalog import Catalog
from objstore.model.errors import (
    InvalidObjectState,
)
from objstore.s3.inputs import ObjectInput, UnsetSettingInput
from objstore.s3.outputs import EmptyOutput, UnsetSettingOutput
from objstore.s3.storage_class import ARCHIVES
from objstore.s3.unset import MISSING
from objstore.service.ports import Call
from objstore.service.versions import shown_id, visible

__all__ = ["UnsetService"]


class UnsetService:
    """The operations on what the store does not keep."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog

    async def get_unset_setting(self, _: Call, request: UnsetSettingInput) -> UnsetSettingOutput:
        """Tell that nothing is set: the error of its own, or a document."""
        missing = MISSING.get(request.operation)
        if missing is not None:
            raise missing(bucket_name=request.bucket)
        return UnsetSettingOutput(request.operation)

    async def delete_unset_setting(self, _: Call, request: UnsetSettingInput) -> EmptyOutput:
        """Remove nothing, which is no error but for what has an id (s3 rule 6.1.1)."""
        missing = MISSING.get(request.operation)
        if missing is not None:
            raise missing(bucket_name=request.bucket)
        return EmptyOutput()

    # --- archives ------------------------------------------------------------------------------------

    async def restore_object(self, call: Call, request: ObjectInput) -> EmptyOutput:
        """Take the restore of an archived object as done: nothing is ever out of reach (s3 rule 4.7.3)."""
        state = await self._catalog.find(call.bucket, request.key, request.version_id)
        version = visible(state, request.key, request.version_id, method="POST", now=call.now)
        if version.storage_class not in ARCHIVES:
            raise InvalidObjectState(
                "Restore is not allowed for the object's current storage class",
                storage_class=version.storage_class,
            )
        return EmptyOutput(shown_id(state.versioning, version.version_id))
