"""Routes of MinIO's KMS API, for `mc admin kms key create`, `list` and `status`."""

from __future__ import annotations

from typing import Any, Final

from objstore.api.minio.request import AdminRequest, Route
from objstore.encryption.key_service import KeyService
from objstore.model.errors import KmsUnavailable, MasterKeyUnavailable
from objstore.s3.syntax.dates import iso_date

__all__ = ["ROUTES"]

_LIST: Final = "objstore:ListMasterKeys"


def _authorized(request: AdminRequest, action: str) -> KeyService:
    request.require_on_store(action)
    return request.backend.keys


async def _create(request: AdminRequest) -> None:
    await _authorized(request, "objstore:CreateMasterKey").create(request.required("key-id"))


async def _list(request: AdminRequest) -> list[dict[str, str]]:
    """The pattern is a prefix. The default key is listed before its first use, as on MinIO."""
    keys, prefix = _authorized(request, _LIST), request.optional("pattern").removesuffix("*")
    created = {keys.settings.kms_default_key: request.call.now}
    created |= {key.name: key.created for key in await keys.keys()}
    return [
        {"name": name, "createdAt": iso_date(at), "createdBy": ""}
        for name, at in sorted(created.items())
        if name.startswith(prefix)
    ]


async def _key_status(request: AdminRequest) -> dict[str, Any]:
    keys = _authorized(request, _LIST)
    name = request.optional("key-id") or keys.settings.kms_default_key
    step = "encryption-error"
    try:
        wrapped = await keys.check(name)
        step = "decryption-error"
        await keys.unwrap(wrapped, b"")
    except (KmsUnavailable, MasterKeyUnavailable) as error:
        return {"key-id": name, step: error.message}
    return {"key-id": name}


ROUTES: Final = (
    Route("POST", "/minio/kms/v1/key/create", "KMSCreateKey", _create),
    Route("GET", "/minio/kms/v1/key/list", "KMSListKeys", _list),
    Route("GET", "/minio/kms/v1/key/status", "KMSKeyStatus", _key_status),
)
