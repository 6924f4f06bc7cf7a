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
_STORAGE_CLASS_END = b"</StorageClass>"
_LIST_ROW_COLUMNS = 8
"""The length of a `ListRow`. A `VersionRow` continues with the version ID, "is latest" and "is delete marker"."""


def enforce_aws_rules(settings: Settings, restores_directory: Path) -> None:
    """Apply the rules to every node that this process opens afterwards. Raises `StartupError`."""
    if settings.cluster.join or settings.workers > 1:
        raise StartupError(
            "a test server with `aws_rules` is one process",
            next_step="remove --join and --workers, or `aws_rules`",
        )
    restores = Restores(restores_directory)
    original_find = CopySources.find

    async def find_readable(self: CopySources, call: Call, source: CopySource) -> OpenedSource:
        """Find the source of a copy, and reject it if it is archived and not restored."""
        opened = await original_find(self, call, source)
        restores.require_readable(opened.bucket, opened.version, call.now)
        return opened

    CopySources.find = find_readable  # type: ignore[method-assign]  # see the module
    vars(build)["Pipeline"] = partial(_AwsPipeline, restores)
    # These modules report every object of an archive class as restored, so give them no such classes.
    for module in (storage_class, object_encoders):
        vars(module)["ARCHIVES"] = frozenset()
    ERROR_CODES.update(regions.ERRORS | archives.ERRORS)


class _AwsPipeline(Pipeline):
    """The product's request pipeline, with added checks of bucket regions and with restores of archived objects."""

    def __init__(self, restores: Restores, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._restores = restores
        get_object = self._handlers["get_object"]
        self._handlers["get_object"] = partial(self._get_if_readable, get_object)

    async def _get_if_readable(
        self, get_object: Handler, call: Call, request: GetObjectInput
    ) -> Any:
        """Run the product's GetObject handler, unless the object is archived and not restored."""
        version = await self._find_version(call.bucket, request.key, request.version_id)
        if version is not None:
            self._restores.require_readable(call.bucket, version, call.now)
        return await get_object(call, request)

    async def _run(
        self,
        exchange: Exchange,
        request: S3Request,
        operation: Operation,
        caller: Caller,
        proof: Authenticated | Anonymous,
        now: Instant,
    ) -> HeaderPairs:
        """Check the request's region, run the product's operation, and add the state of restores to its result.

        Return the additional response headers.
        """
        # An empty region is not checked. The kit's internal requests work in every region.
        region = ""
        if OWN_HEADER not in request.headers:
            region = regions.signed_region(request, proof)
        bucket = await self._registry.find(request.bucket or "")
        needs_bucket_region = operation.name not in regions.IN_ANY_REGION
        if bucket and region and needs_bucket_region and region != bucket.region:
            exchange.region = bucket.region
            raise regions.wrong_region(request, region, bucket)

        request_document: Any = None

        def decode_and_check(request: S3Request, document: Any) -> Any:
            """Decode the request as usual, keep its XML body for RestoreObject, and check the region of a new bucket."""
            nonlocal request_document
            request_document = document
            decoded: Any = None
            if operation.decode is not None:
                decoded = operation.decode(request, document)
            if region and operation.name == "CreateBucket":
                regions.check_new_bucket(decoded, region, caller.identity, bucket)
            return decoded

        checked_operation = replace(operation, decode=decode_and_check)
        headers = await super()._run(exchange, request, checked_operation, caller, proof, now)

        if operation.name in {"GetObject", "HeadObject"}:
            restore = await self._restore_of(exchange, request.key, request.query.get("versionId"))
            if restore is not None:
                return [*headers, (b"x-amz-restore", restore.header(now))]
        elif operation.name == "RestoreObject":
            await self._begin_restore(exchange, request_document)
        elif operation.name in _LISTINGS and "x-amz-optional-object-attributes" in request.headers:
            await self._add_restores_to_listing(exchange, now)
        return headers

    async def _restore_of(
        self, exchange: Any, key: ObjectKey | None, version_id: str | None
    ) -> archives.Restore | None:
        """Return the restore of a version in the request's bucket, or None if it has none or does not exist."""
        if not key:
            return None
        context = exchange.context
        version = await self._find_version(context.bucket, key, version_id)
        if version is None:
            return None
        return self._restores.find(context.bucket, version, context.now)

    async def _begin_restore(self, exchange: Any, document: Element) -> None:
        """Record the restore that a RestoreObject request asks for, and make the response carry its HTTP status.

        The product has already authorized the request, and checked that the object has an archive class.
        """
        context = exchange.context
        original_encode = exchange.operation.encode
        version = await self._find_version(context.bucket, context.key, context.version_id)
        if version is None:
            return
        status = self._restores.begin(context.bucket, version, document, context.now)

        def encode_with_status(output: Any, request: S3Request) -> Reply:
            reply: Reply = original_encode(output, request)
            return replace(reply, status=status)

        exchange.operation = replace(exchange.operation, encode=encode_with_status)

    async def _add_restores_to_listing(self, exchange: Any, now: Instant) -> None:
        """Make the response to a listing show `RestoreStatus` for each entry that has a restore.

        The element is inserted after the storage class, which every entry has except a delete marker.
        """
        original_encode = exchange.operation.encode
        status_elements = []
        for row in exchange.output.rows:
            key = row[0]
            version_id = None
            if len(row) > _LIST_ROW_COLUMNS:  # Only a listing of versions has further columns.
                version_id, _is_latest, is_delete_marker = row[_LIST_ROW_COLUMNS:]
                if is_delete_marker:
                    continue
            restore = await self._restore_of(exchange, key, version_id)
            status_elements.append(b"" if restore is None else restore.element(now))

        def encode_with_restores(output: Any, request: S3Request) -> Reply:
            reply: Reply = original_encode(output, request)
            return replace(reply, body=_insert_after_storage_classes(reply.body, status_elements))

        exchange.operation = replace(exchange.operation, encode=encode_with_restores)


def _insert_after_storage_classes(listing_xml: bytes, elements: list[bytes]) -> bytes:
    """Return a listing with one of the elements inserted after each `StorageClass`, in order. The counts must match."""
    *entries, tail = listing_xml.split(_STORAGE_CLASS_END)
    pieces = []
    for entry, element in zip(entries, elements, strict=True):
        pieces.append(entry + _STORAGE_CLASS_END + element)
    pieces.append(tail)
    return b"".join(pieces)
