"""The encryption that a write will really get, which is what the condition keys of a policy compare with (s3 rule 4.17.11)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import cast

from objstore.metadata.catalog import Catalog
from objstore.model.encryption import Encryption
from objstore.model.errors import NoSuchUpload, ObjstoreError
from objstore.model.objects import BucketRecord
from objstore.s3.authorization.auth_context import AuthorizationContext
from objstore.s3.decode.address import key_of, upload_of
from objstore.s3.objects.encryption import condition_headers, encryption_request
from objstore.service.object_data.encryption import DataKeys

__all__ = ["AppliedEncryption"]

_CONTINUE_UPLOAD = frozenset({"UploadPart", "UploadPartCopy", "CompleteMultipartUpload"})


class AppliedEncryption:
    """Looks up the value of `AuthorizationContext.encryption`."""

    def __init__(self, catalog: Catalog, keys: DataKeys) -> None:
        self._catalog = catalog
        self._keys = keys

    async def find(self, context: AuthorizationContext) -> Mapping[str, str]:
        bucket, headers = cast("BucketRecord", context.bucket), context.request.headers
        if context.operation.name in _CONTINUE_UPLOAD:
            return condition_headers(await self._of_upload(bucket, context))
        try:
            requested = encryption_request(headers)
        except ObjstoreError:
            return headers  # The decoder rejects them, unless a policy denies the request first.
        return await self._keys.condition_headers(bucket, requested)

    async def _of_upload(
        self, bucket: BucketRecord, context: AuthorizationContext
    ) -> Encryption | None:
        """A repeated completion gets the encryption of the object."""
        key, upload_id = key_of(context.request), upload_of(context.request)
        try:
            return (await self._catalog.find_upload(bucket, key, upload_id)).encryption
        except NoSuchUpload:
            version = (await self._catalog.find(bucket, key)).version
            return None if version is None else version.encryption
