"""Submission of CompleteMultipartUpload, for plain and encrypted uploads.

The state machine cannot read the checksums of encrypted parts. The gateway therefore verifies and combines them with the state
machine's own rules, and the command carries only the encrypted result. The state machine still compares the ETags, so a part
that is replaced in between fails the command.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Final

from msgspec.structs import replace

from objstore.encryption.cipher import DataKey
from objstore.metadata.catalog import Catalog
from objstore.metadata.state_machine.commands import CompletedUpload, CompleteUpload
from objstore.metadata.state_machine.completion import validate_completion
from objstore.metadata.state_machine.records import PartHead
from objstore.model.encryption import Encryption, EncryptionMode, EncryptionRequest
from objstore.model.errors import InvariantError, NoSuchUpload
from objstore.model.objects import BucketRecord, Part, Upload
from objstore.service.object_data.encryption import (
    DataKeys,
    require_signature,
    shown_checksum,
    shown_part,
    stored_checksum,
)
from objstore.service.ports import Call, Ids
from objstore.service.writes.path import WritePath

__all__ = ["UploadCompleter"]

_PARTS_PER_PAGE: Final = 200


class UploadCompleter:
    """Completes uploads without writing a plaintext checksum of encrypted data to the catalog or its log."""

    def __init__(self, catalog: Catalog, writes: WritePath, keys: DataKeys, ids: Ids) -> None:
        self._catalog = catalog
        self._writes = writes
        self._keys = keys
        self._ids = ids

    async def complete(
        self,
        call: Call,
        upload: Upload | None,
        command: CompleteUpload,
        sse: EncryptionRequest | None,
    ) -> tuple[CompletedUpload, Encryption | None]:
        """Return the result and the object's encryption. `upload` is None if it is not open, as in a retry."""
        if upload is None:
            return await self._repeat(call, command, sse)
        require_signature(call.identity, upload.encryption)
        # As in S3, an SSE-C upload without checksums completes without its key. The object then has no checksum.
        has_checksums = upload.checksum_algorithm or any(part.checksums for part in command.parts)
        is_needed = bool(has_checksums) or not _is_customer(upload.encryption)
        key = await self._keys.of_upload(upload, sse, is_needed=is_needed)
        if upload.checksum_algorithm is None and has_checksums:
            command = await self._verify_extra_checksums(call.bucket, upload, key, command)
        if upload.encryption is None:
            return await self._submit(call, command), None
        heads = [_head(part) async for part in self._parts(call.bucket, upload, key)]
        checksum = validate_completion(replace(upload, encryption=None), heads, command).checksum
        command = replace(_without_checksums(command), checksum=stored_checksum(checksum, key))
        return replace(await self._submit(call, command), checksum=checksum), upload.encryption

    async def _repeat(
        self, call: Call, command: CompleteUpload, sse: EncryptionRequest | None
    ) -> tuple[CompletedUpload, Encryption | None]:
        """Get the result of the first completion. The checksums are sent only if it cannot have been an encrypted one."""
        stripped = _without_checksums(command)
        try:
            done = await self._submit(call, stripped)
        except NoSuchUpload:
            if stripped.parts == command.parts:
                raise
            return await self._submit(call, replace(command, op_id=self._ids.op())), None
        version = (await self._catalog.find(call.bucket, command.key, done.version_id)).version
        if version is None or version.encryption is None:
            return done, None
        if version.body.upload_id != command.upload_id:
            return done, None
        customer_key = None if sse is None else sse.customer_key
        if customer_key is not None or not _is_customer(version.encryption):
            key = await self._keys.of_version(version, customer_key)
            done = replace(done, checksum=shown_checksum(version.checksum, key))
        return done, version.encryption

    async def _verify_extra_checksums(
        self, bucket: BucketRecord, upload: Upload, key: DataKey | None, command: CompleteUpload
    ) -> CompleteUpload:
        """Remove the part checksums if all match those of `UploadPartInput.keeps_checksum`, which the state machine ignores."""
        stored = {
            (part.number, part.etag, (part.checksum.algorithm, part.checksum.digest))
            async for part in self._parts(bucket, upload, key)
            if part.checksum is not None
        }
        listed = {(part.number, part.etag, one) for part in command.parts for one in part.checksums}
        return _without_checksums(command) if listed <= stored else command

    async def _parts(
        self, bucket: BucketRecord, upload: Upload, key: DataKey | None
    ) -> AsyncIterator[Part]:
        """Yield the parts with decrypted checksums, or without their CRC64NVME if there is no key."""
        after = 0
        while parts := await self._catalog.list_parts(
            bucket, upload.key, upload.upload_id, after=after, limit=_PARTS_PER_PAGE
        ):
            for part in parts:
                yield shown_part(part, key) if key else replace(part, crc64nvme=b"")
            after = parts[-1].number
            await asyncio.sleep(0)

    async def _submit(self, call: Call, command: CompleteUpload) -> CompletedUpload:
        done = await self._writes.commit(call, command)
        if not isinstance(done, CompletedUpload):
            raise InvariantError("CompleteUpload returned an unexpected result")
        return done


def _head(part: Part) -> PartHead:
    digest = None if part.checksum is None else part.checksum.digest
    return PartHead(part.number, part.size, part.etag, digest, part.crc64nvme)


def _without_checksums(command: CompleteUpload) -> CompleteUpload:
    parts = tuple(replace(part, checksums=()) for part in command.parts)
    return replace(command, parts=parts, checksum=None)


def _is_customer(encryption: Encryption | None) -> bool:
    return encryption is not None and encryption.mode is EncryptionMode.CUSTOMER
