"""Routing of `/minio/admin/` and `/minio/kms/`, which are MinIO's admin API or object keys in a bucket named `minio`."""

from __future__ import annotations

import re
from collections.abc import Callable, MutableMapping
from typing import Any, Final

from objstore.api.app import Asgi, LazyApp
from objstore.api.body import Receive
from objstore.api.respond import Send
from objstore.model.errors import ObjstoreError
from objstore.service.registry import BucketRegistry

__all__ = ["MinioRouter"]

_EMPTY_REGION: Final = re.compile(rb"/[0-9]{8}//s3/aws4_request")


class MinioRouter:
    """ASGI application that sends a request to S3 or to the admin API, which it builds on first use."""

    def __init__(self, s3: Asgi, registry: BucketRegistry, build: Callable[[], Asgi]) -> None:
        self._s3 = s3
        self._registry = registry
        self._admin = LazyApp(build)

    async def __call__(self, scope: MutableMapping[str, Any], receive: Receive, send: Send) -> None:
        if not _is_admin_client(dict(scope["headers"])) and await self._may_be_object():
            await self._s3(scope, receive, send)
            return
        await self._admin(scope, receive, send)

    async def _may_be_object(self) -> bool:
        try:
            return await self._registry.find("minio") is not None
        except ObjstoreError:
            return True  # the S3 pipeline reports the failure


def _is_admin_client(headers: dict[bytes, bytes]) -> bool:
    """Recognize the admin clients, so that their calls are never stored as objects.

    They sign for an empty region, unless minio-py is given one. Its admin calls then differ from its S3 reads and deletes by
    their content type, and cannot be told from its uploads.
    """
    agent = headers.get(b"user-agent", b"")
    if _EMPTY_REGION.search(headers.get(b"authorization", b"")) or b"madmin-go" in agent:
        return True
    return b"minio-py" in agent and headers.get(b"content-type") == b"application/octet-stream"
