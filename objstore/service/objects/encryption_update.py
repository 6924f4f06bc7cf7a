"""UpdateObjectEncryption: moves an encrypted version to another master key, without rewriting its data (s3 rule 4.17.10)."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from objstore.encryption.key_service import KeyService
from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import RewrapKey
from objstore.model.encryption import Encryption, EncryptionMode
from objstore.model.errors import BadRequestError, OperationAborted
from objstore.s3.inputs import UpdateObjectEncryptionInput
from objstore.s3.outputs import EmptyOutput
from objstore.service.object_data.encryption import require_signature
from objstore.service.ports import Call, Ids
from objstore.service.versions import visible
from objstore.service.writes.path import WritePath

__all__ = ["ObjectEncryptionService"]

_ATTEMPTS: Final = 3


class ObjectEncryptionService:
    """The handler of UpdateObjectEncryption."""

    def __init__(self, catalog: Catalog, writes: WritePath, keys: KeyService, ids: Ids) -> None:
        self._catalog = catalog
        self._writes = writes
        self._keys = keys
        self._ids = ids

    async def update_object_encryption(
        self, call: Call, request: UpdateObjectEncryptionInput
    ) -> EmptyOutput:
        for _ in range(_ATTEMPTS):
            with suppress(OperationAborted):  # A write or the rewrap job came first.
                await self._update(call, request)
                return EmptyOutput()
        raise OperationAborted

    async def _update(self, call: Call, request: UpdateObjectEncryptionInput) -> None:
        state = await self._catalog.find(call.bucket, request.key, request.version_id)
        call.permission.to_use(state.version)
        version = visible(state, request.key, request.version_id, method="PUT", now=call.now)
        old = version.encryption
        if old is None or old.mode is EncryptionMode.CUSTOMER:
            raise BadRequestError(
                "The UpdateObjectEncryption operation doesn't support unencrypted or SSE-C source objects. "
                "Only source objects encrypted with SSE-S3 or SSE-KMS are supported."
            )
        wrapped = await self._keys.rewrap(old.key, request.key_id, old.context)
        new = Encryption(EncryptionMode.KMS, wrapped, old.context, request.bucket_key)
        require_signature(call.identity, new)
        command = RewrapKey(
            op_id=self._ids.op(),
            at=call.now,
            bucket_id=call.bucket.bucket_id,
            key=request.key,
            version_id=request.version_id,
            upload_id=None,
            expected=old.key,
            encryption=new,
            respects_lock=True,
        )
        await self._writes.commit(call, command)
