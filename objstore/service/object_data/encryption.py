"""Data keys of requests: chooses the encryption of a write, and unwraps the key of an existing version or upload (s3 rule 4.17).

A key is created or checked before any data is read or sent. Stored checksums are encrypted, so records pass through
`stored_*` before they are committed and through `shown_*` before they are returned.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from objstore.encryption.cipher import (
    DataKey,
    new_secret,
    unwrap_with_customer_key,
    wrap_with_customer_key,
)
from objstore.encryption.key_service import KeyService
from objstore.metadata.state_machine.encryption import check_blocked
from objstore.model.checksums.algorithms import Checksum
from objstore.model.encryption import (
    CustomerKey,
    Encryption,
    EncryptionMode,
    EncryptionRequest,
)
from objstore.model.errors import AccessDenied, BadRequestError, ObjstoreError
from objstore.model.key_ids import names_default_key
from objstore.model.objects import BucketRecord, Identity, ObjectVersion, Part, Upload
from objstore.observability.metrics import Metrics
from objstore.s3.configurations.encryption import ENCRYPTION
from objstore.s3.objects.encryption import condition_headers
from objstore.s3.syntax.arguments import invalid_argument
from objstore.service.configurations.operations import ConfigurationService

__all__ = [
    "DataKeys",
    "require_signature",
    "shown_checksum",
    "shown_part",
    "shown_version",
    "stored_checksum",
    "stored_part",
    "stored_version",
]

_NO_HEADERS: Final = EncryptionRequest(None)
_COUNTERS: Final = (
    ("objstore_data_keys_created", "Data keys created for new objects and multipart uploads."),
    (
        "objstore_data_keys_unwrapped",
        "Data keys unwrapped to read an object or to continue an upload.",
    ),
    ("objstore_data_key_failures", "Data keys that could not be unwrapped."),
)
_NOT_APPLICABLE: Final = "The encryption parameters are not applicable to this object."


class DataKeys:
    """Creates and unwraps data keys. A result of None means that the data is not encrypted, or that no key is needed."""

    def __init__(
        self, keys: KeyService, configurations: ConfigurationService, metrics: Metrics
    ) -> None:
        self._keys = keys
        self._configurations = configurations
        modes = [mode.value for mode in EncryptionMode]
        self._created, self._unwrapped, self._failed = (
            metrics.counter(name, meaning, label="mode", values=modes)
            for name, meaning in _COUNTERS
        )

    async def choose(
        self, bucket: BucketRecord, request: EncryptionRequest | None
    ) -> EncryptionRequest | None:
        """Complete the headers of a write with the defaults of the bucket and the server (s3 rule 4.17.8)."""
        request = request or _NO_HEADERS
        if bucket.configurations and (
            default := await self._configurations.read(bucket, ENCRYPTION)
        ):
            if request.mode is None:
                request = replace(request, mode=default.mode, key_id=default.key_id)
            if request.bucket_key is None:
                request = replace(request, bucket_key=default.bucket_key)
        if request.mode is EncryptionMode.KMS and names_default_key(request.key_id):
            request = replace(request, key_id=self._keys.default_key_id)
        if request.mode is None and self._keys.has_auto_encryption():
            request = replace(request, mode=EncryptionMode.S3)
        return None if request.mode is None else request

    async def condition_headers(
        self, bucket: BucketRecord, request: EncryptionRequest | None
    ) -> dict[str, str]:
        """Return what policy conditions see of the encryption that `create` will apply."""
        return condition_headers(await self.choose(bucket, request))

    async def create(
        self,
        bucket: BucketRecord,
        request: EncryptionRequest | None,
        writer: Identity,
        reused: DataKey | None = None,
    ) -> DataKey | None:
        """Return the key of a write. A linked copy passes its source's key as `reused`, and must encrypt nothing with it."""
        has_default = bucket.configurations and bucket.has_configuration(ENCRYPTION.subresource)
        if not (request or has_default or self._keys.has_auto_encryption()):
            return None
        chosen = await self.choose(bucket, request)
        if chosen is None:
            return None
        require_signature(writer, chosen)
        if has_default and (default := await self._configurations.read(bucket, ENCRYPTION)):
            check_blocked(default, chosen.mode)
        secret = new_secret() if reused is None else reused.secret
        if chosen.customer_key is not None:
            wrapped = wrap_with_customer_key(secret, chosen.customer_key)
            encryption = Encryption(EncryptionMode.CUSTOMER, wrapped)
        elif chosen.mode is EncryptionMode.KMS:
            wrapped = await self._keys.wrap(secret, chosen.key_id, chosen.context)
            encryption = Encryption(chosen.mode, wrapped, chosen.context, bool(chosen.bucket_key))
        else:
            encryption = Encryption(EncryptionMode.S3, await self._keys.wrap(secret, "", b""))
        self._created[encryption.mode.value] += 1
        return DataKey(secret, encryption)

    async def rewrapped(self, encryption: Encryption | None) -> Encryption | None:
        """Wrap a data key under the current version of its master key, so that no rename or restore evades the rewrap job."""
        if encryption is None or encryption.mode is EncryptionMode.CUSTOMER:
            return encryption
        wrapped = await self._keys.rewrap(encryption.key, encryption.key.key_id, encryption.context)
        return replace(encryption, key=wrapped)

    async def of_version(
        self, version: ObjectVersion, customer_key: CustomerKey | None, *, is_needed: bool = True
    ) -> DataKey | None:
        """Return the key of a version that is read (s3 rule 4.17.4). A customer key is always checked."""
        encryption = version.encryption
        if encryption is None or encryption.mode is not EncryptionMode.CUSTOMER:
            if customer_key is not None:
                raise BadRequestError(_NOT_APPLICABLE)
            return await self._unwrap(encryption, None) if encryption and is_needed else None
        if customer_key is None:
            raise BadRequestError(
                "The object was stored using a form of Server Side Encryption. The correct "
                "parameters must be provided to retrieve the object."
            )
        key = await self._unwrap(encryption, customer_key)
        if key is None:
            raise AccessDenied(
                "Requests specifying Server Side Encryption with Customer provided keys must "
                "provide the correct secret key."
            )
        return key

    async def of_upload(
        self, upload: Upload, request: EncryptionRequest | None, *, is_needed: bool = True
    ) -> DataKey | None:
        """Return the key of an open upload (s3 rule 4.17.5). The request may repeat the upload's mode, but not change it."""
        encryption, request = upload.encryption, request or _NO_HEADERS
        if request.mode is not None and (encryption is None or request.mode is not encryption.mode):
            raise BadRequestError(
                _NOT_APPLICABLE
                if request.customer_key
                else "x-amz-server-side-encryption header is not supported for this operation."
            )
        if encryption is None or not (is_needed or request.customer_key):
            return None
        if encryption.mode is EncryptionMode.CUSTOMER and request.customer_key is None:
            raise BadRequestError(
                "The multipart upload initiate requested encryption. Subsequent part requests "
                "must include the appropriate encryption parameters."
            )
        key = await self._unwrap(encryption, request.customer_key)
        if key is None:
            raise BadRequestError(
                "The provided encryption parameters did not match the ones used originally."
            )
        return key

    async def _unwrap(
        self, encryption: Encryption, customer_key: CustomerKey | None
    ) -> DataKey | None:
        """Return None for a wrong customer key."""
        secret: bytes | None
        try:
            if customer_key is None:
                secret = await self._keys.unwrap(encryption.key, encryption.context)
            else:
                secret = unwrap_with_customer_key(encryption.key, customer_key)
        except ObjstoreError:
            self._failed[encryption.mode.value] += 1
            raise
        (self._failed if secret is None else self._unwrapped)[encryption.mode.value] += 1
        return None if secret is None else DataKey(secret, encryption)


def require_signature(caller: Identity, encryption: Encryption | EncryptionRequest | None) -> None:
    """Reject an anonymous request that reads or writes SSE-KMS data, whatever the bucket policy allows (s3 rule 4.17.12)."""
    if encryption is not None and encryption.mode is EncryptionMode.KMS and caller.is_anonymous:
        raise invalid_argument(
            "Requests specifying Server Side Encryption with AWS KMS managed keys require AWS Signature Version 4.",
            name="Authorization",
            value="null",
        )


def stored_checksum(checksum: Checksum | None, key: DataKey | None) -> Checksum | None:
    """Return a checksum with its digest encrypted, if there is a key."""
    return checksum if key is None else _converted(checksum, key.encrypt_digest)


def shown_checksum(checksum: Checksum | None, key: DataKey | None) -> Checksum | None:
    """Reverse `stored_checksum`."""
    return checksum if key is None else _converted(checksum, key.decrypt_digest)


def stored_version(version: ObjectVersion, key: DataKey | None) -> ObjectVersion:
    """Return a new version as it is committed."""
    if key is None:
        return version
    return replace(version, checksum=stored_checksum(version.checksum, key))


def shown_version(version: ObjectVersion, key: DataKey | None) -> ObjectVersion:
    """Reverse `stored_version`."""
    if key is None:
        return version
    return replace(version, checksum=shown_checksum(version.checksum, key))


def stored_part(part: Part, key: DataKey | None) -> Part:
    """Return a new part as it is committed."""
    return part if key is None else _converted_part(part, key.encrypt_digest)


def shown_part(part: Part, key: DataKey | None) -> Part:
    """Reverse `stored_part`."""
    return part if key is None else _converted_part(part, key.decrypt_digest)


def _converted(checksum: Checksum | None, convert: Callable[[bytes], bytes]) -> Checksum | None:
    return None if checksum is None else replace(checksum, digest=convert(checksum.digest))


def _converted_part(part: Part, convert: Callable[[bytes], bytes]) -> Part:
    checksum = _converted(part.checksum, convert)
    return replace(part, checksum=checksum, crc64nvme=convert(part.crc64nvme))
