"""The encryption check of a restore: a copy must be accepted by its bucket, and readable afterwards."""

from __future__ import annotations

from objstore.encryption.key_service import KeyService
from objstore.metadata.state_machine.encryption import check_blocked
from objstore.model.encryption import EncryptionMode
from objstore.model.errors import KmsKeyNotFound
from objstore.model.key_ids import key_name, names_default_key
from objstore.model.objects import BucketRecord, ObjectVersion
from objstore.s3.configurations.encryption import ENCRYPTION
from objstore.service.configurations.operations import ConfigurationService

__all__ = ["MasterKeyCheck"]


class MasterKeyCheck:
    """It only reads. Wrapping a data key on trial would create a master key that has not been used yet."""

    def __init__(self, keys: KeyService, configurations: ConfigurationService) -> None:
        self._keys = keys
        self._configurations = configurations

    async def require(self, bucket: BucketRecord, source: ObjectVersion) -> None:
        """Raise the error that writing or reading a copy of `source` would meet."""
        default = await self._configurations.read(bucket, ENCRYPTION)
        if (encryption := source.encryption) is not None:
            if default is not None:
                check_blocked(default, encryption.mode)
            if encryption.mode is not EncryptionMode.CUSTOMER:
                await self._keys.unwrap(encryption.key, encryption.context)
        elif default is not None and default.mode is not None:
            await self._require_usable(default.key_id)
        elif self._keys.has_auto_encryption():
            await self._require_usable("")

    async def _require_usable(self, key_id: str) -> None:
        keys, settings = self._keys, self._keys.settings
        name = settings.kms_default_key if names_default_key(key_id) else key_name(key_id)
        record = next((key for key in await keys.keys() if key.name == name), None)
        if record is not None:
            await keys.current_version(record)
        elif name not in {settings.kms_default_key, *settings.kms_keys} and not (
            name and keys.transit and await keys.transit.latest_version(name)
        ):
            raise KmsKeyNotFound("The master key of the bucket's default encryption is missing.")
