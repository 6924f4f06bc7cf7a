"""The rules of `S3Server(aws_rules=True)`: buckets belong to one region, and archived objects need a restore.

The product has one site and one tier, so a subclass replaces its request pipeline in the test server's process.
"""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from objstore.api.exchange import Exchange
from objstore.api.pipeline import Handler, Pipeline
from objstore.config.settings import Settings
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey
from objstore.model.startup import StartupError
from objstore.policy.caller import Caller
from objstore.s3.encode import objects as object_encoders
from objstore.s3.errors import ERROR_CODES
from objstore.s3.inputs import CopySource, GetObjectInput
from objstore.s3.objects import storage_class
from objstore.s3.operation import Operation
from objstore.s3.reply import HeaderPairs, Reply
from objstore.s3.request import S3Request
from objstore.s3.signature import Anonymous, Authenticated
from objstore.s3.syntax.xml import Element
from objstore.server.gateway import build
from objstore.service.objects.copying import CopySources
from objstore.service.objects.linked_copies import OpenedSource
from objstore.service.ports import Call
from objstore.testing.endpoint import OWN_HEADER
from objstore.testing.process import archives, regions
from objstore.testing.process.archives import Restores

__all__ = ["enforce_aws_rules"]

_LISTINGS = ("ListObjects", "ListObjectsV2", "ListObjectVersions")


def enforce_aws_rules(settings: Settings, restores_directory: Path) -> None:
    """Apply the rules to every node that this process opens afterwards. Raises `StartupError`."""
    if settings.cluster.join or settings.workers > 1:
        raise StartupError(
            "a test server with `aws_rules` is one process",
            next_step="remove --join and --workers, or `aws_rules`",
        )
    restores, find = Restores(restores_directory), CopySources.find

    async def find_readable(self: CopySources, call: Call, source: CopySource) -> OpenedSource:
        opened = await find(self, call, source)
        restores.require_readable(opened.bucket, opened.version, call.now)
        return opened

    CopySources.find = find_readable  # type: ignore[method-assign]  # see the module
    vars(build)["Pipeline"] = partial(_AwsPipeline, restores)
    for module in (storage_class, object_encoders):  # They would show archives as restored.
        vars(module)["ARCHIVES"] = frozenset()
    ERROR_CODES.update(regions.ERRORS | archives.ERRORS)


class _AwsPipeline(Pipeline):
    def __init__(self, restores: Restores, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._restores = restores
        self._handlers["get_object"] = partial(self._get_readable, self._handlers["get_object"])

    async def _get_readable(self, get: Handler, call: Call, request: GetObjectInput) -> Any:
        if version := await self._find_version(call.bucket, request.key, request.version_id):
            self._restores.require_readable(call.bucket, version, call.now)
        return await get(call, request)

    async def _run(
        self,
        exchange: Exchange,
        request: S3Request,
        operation: Operation,
        caller: Caller,
        proof: Authenticated | Anonymous,
        now: Instant,
    ) -> HeaderPairs:
        name, decode, documents = operation.name, operation.decode, []
        region = "" if OWN_HEADER in request.headers else regions.signed_region(request, proof)
        bucket = await self._registry.find(request.bucket or "")
        if bucket and region not in {"", bucket.region} and name not in regions.IN_ANY_REGION:
            exchange.region = bucket.region
            raise regions.wrong_region(request, region, bucket)

        def checked(request: S3Request, document: Any) -> Any:
            documents.append(document)
            typed: Any = decode and decode(request, document)
            if region and name == "CreateBucket":
                regions.check_new_bucket(typed, region, caller.identity, bucket)
            return typed

        operation = replace(operation, decode=checked)
        extra = await super()._run(exchange, request, operation, caller, proof, now)
        if name in {"GetObject", "HeadObject"}:
            restore = await self._restore_of(exchange, request.key, request.query.get("versionId"))
            return [*extra, (b"x-amz-restore", restore.header(now))] if restore else extra
        if name == "RestoreObject":
            await self._begin_restore(exchange, documents[0])
        elif name in _LISTINGS and "x-amz-optional-object-attributes" in request.headers:
            await self._list_restores(exchange, now)
        return extra

    async def _restore_of(
        self, exchange: Any, key: ObjectKey | None, version_id: str | None
    ) -> archives.Restore | None:
        context = exchange.context
        version = await self._find_version(context.bucket, key, version_id) if key else None
        return self._restores.find(context.bucket, version, context.now) if version else None

    async def _begin_restore(self, exchange: Any, document: Element) -> None:
        """The product has authorized the request, and checked that the object has an archive class."""
        context, encode = exchange.context, exchange.operation.encode
        if version := await self._find_version(context.bucket, context.key, context.version_id):
            status = self._restores.begin(context.bucket, version, document, context.now)
            exchange.operation = replace(
                exchange.operation, encode=lambda *both: replace(encode(*both), status=status)
            )

    async def _list_restores(self, exchange: Any, now: Instant) -> None:
        """Add `RestoreStatus` after the storage class, which every entry has except a delete marker."""
        encode, elements, end = exchange.operation.encode, [], b"</StorageClass>"
        for key, *columns in exchange.output.rows:
            version_id, _, is_marker = columns[7:] or (None, True, False)
            if not is_marker:
                restore = await self._restore_of(exchange, key, version_id)
                elements.append(end + restore.element(now) if restore else end)

        def with_restores(output: Any, request: S3Request) -> Reply:
            reply: Reply = encode(output, request)
            pieces = zip(reply.body.split(end), [*elements, b""], strict=True)
            return replace(reply, body=b"".join(map(b"".join, pieces)))

        exchange.operation = replace(exchange.operation, encode=with_restores)
