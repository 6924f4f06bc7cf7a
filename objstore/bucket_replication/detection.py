"""The kind of store behind a destination, found with as few permissions as that kind needs."""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

from objstore.bucket_replication.comparison import StoreKind
from objstore.bucket_replication.writer import is_outage
from objstore.model.host_id import is_same_store
from objstore.outbound.errors import OutboundError
from objstore.outbound.rejections import is_denied, is_unsupported
from objstore.outbound.s3 import S3Client

__all__ = ["Store", "detect_store"]


class Store(NamedTuple):
    """A destination bucket."""

    kind: StoreKind
    """MinIO without versioning counts as plain S3."""
    is_minio: bool
    is_versioned: bool | None
    """None if the store does not tell."""


async def detect_store(client: S3Client, remote: str, target: str, own_id: bytes | None) -> Store:
    """Raise `OutboundError` if the bucket cannot take replicas now. `own_id` is set if the source has the same name."""
    try:
        response, rejection = await client.request("GET", remote, query={"versioning": ""}), None
    except OutboundError as error:
        if not (is_denied(error) or is_unsupported(error)):
            raise
        server, host_id, is_versioned, rejection = error.server, error.host_id, None, error
    else:
        server, host_id = response.headers.get("server", ""), response.headers.get("x-amz-id-2", "")
        is_versioned = response.document("VersioningConfiguration").text_of("Status") == "Enabled"
    if own_id is not None and await _is_this_store(client, remote, own_id, host_id):
        cause = (
            f"the destination is the source bucket itself, because the target {target} "
            "leads to this store; correct its URL, or name another bucket"
        )
        raise OutboundError(cause, retryable=False)
    is_minio = server.lower().startswith("minio")
    is_site = not is_minio and await _takes_merges(client, remote, server.lower())
    if rejection and (is_minio or is_site or await _has_admin_api(client)):
        # Ordinary writes would lose the version IDs that these stores can keep.
        cause = f"{rejection}; the keys for objstore and MinIO need s3:GetBucketVersioning"
        raise OutboundError(cause, retryable=False, status=rejection.status, code=rejection.code)
    if is_site and not is_versioned:
        cause = f"enable versioning on the destination bucket {remote}"
        raise OutboundError(cause, retryable=False)
    kind: StoreKind = "objstore" if is_site else "minio" if is_minio and is_versioned else "s3"
    return Store(kind, is_minio, is_versioned)


async def _takes_merges(client: S3Client, remote: str, server: str) -> bool:
    try:  # A proxy may have replaced the Server header.
        await client.merge_versions(remote, ())
    except OutboundError as error:
        # Ordinary writes to an objstore site would come back from it as new versions.
        if server == "objstore" or not error.status or is_outage(error) or error.status == 500:
            raise
        return False
    return True


async def _has_admin_api(client: S3Client) -> bool:
    """Recognize an objstore site behind a proxy, when it denies everything else."""
    with suppress(OutboundError):
        return b'"/imports"' in (await client.request("GET", "_", b"api/v1/openapi.json")).body
    return False


async def _is_this_store(client: S3Client, remote: str, own_id: bytes, host_id: str) -> bool:
    """A proxy may hide the header with the host ID. The body of an error has it too."""
    if not host_id:
        try:
            await client.request("GET", remote, query={"max-keys": "invalid"})
        except OutboundError as error:
            if error.retryable:
                raise
            host_id = error.host_id
    return is_same_store(own_id, host_id)
