"""Admin API operations that turn warehouses on and off, and show their tables in the console."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator
from functools import partial, wraps
from typing import Annotated, Any

from msgspec import Meta, Struct, structs
from starlette.types import Scope

from objstore.admin.errors import ConsoleError
from objstore.admin.operation import Nothing, Operation
from objstore.admin.principal import AdminPrincipal
from objstore.iceberg.client_settings import client_settings
from objstore.iceberg.description import TableDescription, describe
from objstore.iceberg.errors import CatalogError
from objstore.iceberg.files import BucketFiles, ObjectServices
from objstore.iceberg.names import SEPARATOR, TableName, checked_namespace, folder_of
from objstore.iceberg.rollback import NewTableRollback, Rollbacks, TableRollback
from objstore.iceberg.routes import ROOT
from objstore.iceberg.store import CatalogStore
from objstore.iceberg.tables import Tables
from objstore.model.buckets.warehouse import Warehouse, is_warehouse
from objstore.model.errors import NoSuchBucket, OperationAborted
from objstore.model.objects import BucketRecord
from objstore.s3.configurations.lifecycle import LIFECYCLE
from objstore.s3.configurations.warehouse import WAREHOUSE
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.registry import BucketRegistry

__all__ = ["WarehousesApi"]

_CONFIGURE = "PutBucketPolicy"
"""A warehouse changes who may do what in a bucket, as its policy does."""


class WarehouseNamed(Struct, frozen=True, forbid_unknown_fields=True):
    """The bucket of a warehouse."""

    bucket: str


class NewWarehouse(WarehouseNamed, frozen=True, forbid_unknown_fields=True):
    """The settings of a warehouse."""

    credential_seconds: Annotated[int, Meta(ge=900, le=7 * 86_400)] | None = None
    """The lifetime of vended credentials. Null keeps the present one, or else 12 hours."""


class WarehouseTableNamed(WarehouseNamed, frozen=True, forbid_unknown_fields=True):
    """A table of a warehouse."""

    namespace: str
    """Its levels are separated by the character U+001F."""
    name: str


class WarehouseNamespace(Struct, frozen=True):
    """A namespace with the names of its tables and views."""

    levels: tuple[str, ...]
    tables: list[str]
    views: list[str] = []


class WarehouseStatus(Struct, frozen=True, kw_only=True):
    """A warehouse with the namespaces that the caller may list."""

    bucket: str
    owner_account: str
    partitions: int
    """The number of catalog partitions over which the bucket is spread."""
    uri: str
    credential_seconds: int
    clients: dict[str, str]
    """The settings for each client, such as `pyiceberg`, with the placeholders ACCESS_KEY and SECRET_KEY."""
    namespaces: list[WarehouseNamespace]
    unfinished_purges: list[str]
    """The locations of dropped tables whose files have not all been deleted."""


class Warehouses(Struct, frozen=True):
    """The warehouses in which the caller may list the bucket or a namespace."""

    buckets: list[str]


class WarehouseRemoved(Struct, frozen=True):
    """The result of turning a warehouse off."""

    was_warehouse: bool


class WarehousesApi:
    """Serves the operations below `warehouses`."""

    def __init__(
        self,
        registry: BucketRegistry,
        configurations: ConfigurationService,
        objects: ObjectServices,
        endpoint_of: Callable[[Scope], str],
        rollbacks: Rollbacks,
    ) -> None:
        self._registry = registry
        self._configurations = configurations
        self._objects = objects
        self._endpoint_of = endpoint_of
        self._rollbacks = rollbacks
        self._store = CatalogStore()

    def operations(self) -> Iterator[Operation]:
        one = "warehouses/{bucket}"
        yield Operation(
            method="GET",
            path="warehouses",
            summary="List the buckets that are Iceberg warehouses.",
            serve=self._list,
        )
        yield Operation(
            method="GET",
            path=one,
            summary="Get a warehouse with its client settings, namespaces and table names.",
            serve=_translating(self._get),
        )
        yield Operation(
            method="PUT",
            path=one,
            summary="Make a bucket an Iceberg warehouse, or change its settings.",
            serve=_translating(self._put),
        )
        yield Operation(
            method="DELETE",
            path=one,
            summary="Make a warehouse an ordinary bucket. Its objects and its catalog are kept.",
            serve=self._delete,
        )
        yield Operation(
            method="GET",
            path=f"{one}/table",
            summary="Get the schema, partitioning, properties and snapshots of an Iceberg table.",
            serve=_translating(self._table),
        )
        yield Operation(
            method="POST",
            path=f"{one}/rollback",
            summary="Start or continue the rollback of one Iceberg table to a bucket snapshot.",
            serve=_translating(self._roll_back),
        )

    async def _list(self, principal: AdminPrincipal, _: Nothing) -> Warehouses:
        found = [
            self._files(principal, one) async for one in self._registry.scan() if is_warehouse(one)
        ]
        return Warehouses([files.bucket.name for files in found if await self._is_visible(files)])

    async def _is_visible(self, files: BucketFiles) -> bool:
        if files.may_list(""):
            return True
        try:
            state = await self._store.read(files)
        except CatalogError:
            return False
        return any(files.may_list(folder_of(levels)) for levels in state.all_namespaces())

    async def _get(self, principal: AdminPrincipal, request: WarehouseNamed) -> WarehouseStatus:
        files, warehouse = await self._warehouse(principal, request)
        if not await self._is_visible(files):
            await files.require("ListObjectsV2", "")
        return await self._status(files, warehouse)

    async def _put(self, principal: AdminPrincipal, request: NewWarehouse) -> WarehouseStatus:
        bucket, configurations = await self._bucket(request), self._configurations
        principal.require(_CONFIGURE, bucket)
        files = self._files(principal, bucket)
        await self._require_usable(files)
        warehouse = await configurations.read(bucket, WAREHOUSE) or Warehouse()
        if request.credential_seconds is not None:
            warehouse = structs.replace(warehouse, credential_s=request.credential_seconds)
        kind = structs.replace(WAREHOUSE, validate=partial(_require_same_lifecycle, bucket))
        await configurations.write(bucket, kind, warehouse, principal.now)
        return await self._status(files, warehouse)

    async def _require_usable(self, files: BucketFiles) -> None:
        bucket = files.bucket
        lifecycle = await self._configurations.read(bucket, LIFECYCLE)
        if lifecycle is not None and lifecycle.expires_objects:
            message = "A lifecycle rule expires objects, which would destroy tables. Remove it."
            raise ConsoleError(409, "InvalidBucketState", message)
        await self._configurations.settle(bucket, files.services.clock.now())
        try:
            (await self._store.read(files)).validate()
        except CatalogError as error:
            message = f"{error.message} Delete the catalog object to start with an empty catalog."
            raise ConsoleError(409, "InvalidBucketState", message) from error

    async def _delete(self, principal: AdminPrincipal, request: WarehouseNamed) -> WarehouseRemoved:
        bucket = await self._bucket(request)
        principal.require(_CONFIGURE, bucket)
        if is_warehouse(bucket):
            await self._configurations.write(bucket, WAREHOUSE, None, principal.now)
        return WarehouseRemoved(is_warehouse(bucket))

    async def _table(
        self, principal: AdminPrincipal, request: WarehouseTableNamed
    ) -> TableDescription:
        files, _ = await self._warehouse(principal, request)
        name = TableName(checked_namespace(tuple(request.namespace.split(SEPARATOR))), request.name)
        table, document = await Tables(self._store).load(files, name)
        return await asyncio.to_thread(describe, document, files.uri(table.metadata))

    async def _roll_back(
        self, principal: AdminPrincipal, request: NewTableRollback
    ) -> TableRollback:
        files, _ = await self._warehouse(principal, WarehouseNamed(request.bucket))
        return await self._rollbacks.advance(principal, files, request)

    async def _status(self, files: BucketFiles, warehouse: Warehouse) -> WarehouseStatus:
        state, bucket = await self._store.read(files), files.bucket
        uri = self._endpoint_of(files.scope) + ROOT
        return WarehouseStatus(
            bucket=bucket.name,
            owner_account=bucket.owner_account,
            partitions=bucket.spread,
            uri=uri,
            credential_seconds=warehouse.credential_s,
            clients=client_settings(uri, bucket.name, bucket.region),
            namespaces=[
                WarehouseNamespace(levels, sorted(entry.tables), sorted(entry.views))
                for levels in sorted(state.all_namespaces())
                for entry in (state.namespace(levels),)
                if files.may_list(folder_of(levels))
            ],
            unfinished_purges=[
                files.uri(one) for one in state.purging if files.may_list(f"{one}/")
            ],
        )

    async def _bucket(self, request: WarehouseNamed) -> BucketRecord:
        if (bucket := await self._registry.find(request.bucket)) is None:
            raise NoSuchBucket
        return bucket

    async def _warehouse(
        self, principal: AdminPrincipal, request: WarehouseNamed
    ) -> tuple[BucketFiles, Warehouse]:
        bucket = await self._bucket(request)
        if (warehouse := await self._configurations.read(bucket, WAREHOUSE)) is None:
            principal.require("ListObjectsV2", bucket)
            message = f"The bucket is not a warehouse. `objstore-node warehouse add {bucket.name}` makes it one."
            raise ConsoleError(404, "NoSuchWarehouse", message)
        return self._files(principal, bucket), warehouse

    def _files(self, principal: AdminPrincipal, bucket: BucketRecord) -> BucketFiles:
        return BucketFiles(self._objects, bucket, principal.caller, principal.scope)


def _require_same_lifecycle(checked: BucketRecord, _: Warehouse, present: BucketRecord) -> None:
    name = LIFECYCLE.subresource
    if dict(checked.configurations).get(name) != dict(present.configurations).get(name):
        raise OperationAborted("The lifecycle rules of the bucket have just changed. Try again.")


def _translating(serve: Callable[..., Awaitable[Any]]) -> Callable[..., Awaitable[Any]]:
    @wraps(serve)
    async def translated(principal: AdminPrincipal, request: Any) -> Any:
        try:
            return await serve(principal, request)
        except CatalogError as error:
            code = "AccessDenied" if error.status == 403 else error.type.removesuffix("Exception")
            raise ConsoleError(error.status, code, error.message) from error

    return translated
