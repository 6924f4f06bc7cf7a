"""The S3 operations on inventory configurations, and their storage.

Each configuration is one control-store item, together with the progress of its report. The job changes the item only by
compare-and-set, so a new configuration, a deletion or a second coordinator ends its run without any further coordination.
"""

from __future__ import annotations

from importlib.util import find_spec
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from objstore.cluster.control.keys import INVENTORIES
from objstore.cluster.control.store import ControlStore
from objstore.cluster.feature_level import FeatureGate
from objstore.model.encryption import EncryptionMode, EncryptionRequest
from objstore.model.errors import (
    InvalidS3DestinationBucket,
    NoSuchConfiguration,
    NotImplementedByStore,
    OperationAborted,
    TooManyConfigurations,
)
from objstore.model.features import INVENTORY, INVENTORY_MAPS
from objstore.model.instant import Instant
from objstore.model.names import BucketId, VersionId
from objstore.model.objects import BucketRecord
from objstore.model.versioned import RecordCodec
from objstore.s3.configurations.inventory import (
    MAP_FIELDS,
    Inventory,
    InventoryInput,
    InventoryPage,
)
from objstore.s3.outputs import EmptyOutput
from objstore.service.ports import Call
from objstore.service.registry import BucketRegistry
from objstore.service.reports.delivery import INVENTORY_SERVICE, DeliveryAuthorizer, Route

__all__ = [
    "CODEC",
    "INVENTORIES",
    "DataFile",
    "InventoryService",
    "InventoryState",
    "Report",
    "Run",
    "require_format",
    "route_of",
]

_CONFIGURATIONS_MAX: Final = 1000
_PAGE: Final = 100
_TRIES_MAX: Final = 8


class DataFile(Struct, frozen=True, array_like=True):
    """A delivered file of a report. `name` is relative to the `data/` folder."""

    name: str
    size: int
    md5: bytes


class Run(Struct, frozen=True, array_like=True):
    """The progress of a report."""

    started: Instant
    after: tuple[bytes, VersionId | None] | None = (b"", None)
    """The listing marker; None once only the manifests are missing."""
    rows: int = 0
    files: tuple[DataFile, ...] = ()


class Report(Struct, frozen=True, array_like=True):
    """A complete report."""

    started: Instant
    finished: Instant
    rows: int
    files: int
    size: int
    manifest_bucket: str
    manifest_key: str


class InventoryState(Struct, frozen=True, array_like=True):
    """A configuration and the state of its reports."""

    bucket: str
    bucket_id: BucketId
    inventory: Inventory
    due: Instant
    """The time of the next report or retry. It is in the past while a report is being written."""
    run: Run | None = None
    last: Report | None = None
    error: str = ""
    failures: int = 0


CODEC: Final = RecordCodec(InventoryState, version=1)


class InventoryService:
    """Put, Get, List and Delete of inventory configurations."""

    def __init__(
        self, registry: BucketRegistry, control: ControlStore, authorizer: DeliveryAuthorizer
    ) -> None:
        self._registry = registry
        self._control = control
        self._authorizer = authorizer
        self._features = FeatureGate(control)

    async def put_inventory(self, call: Call, request: InventoryInput) -> EmptyOutput:
        """Save a configuration. A new or changed one is due at once."""
        bucket, key = call.bucket, _key(call.bucket, request.id)
        inventory = await self._checked(call, request.value)  # type: ignore[arg-type]  # set for a Put
        item = await self._control.get(key)
        previous = None if item is None else CODEC.decode(item.value)
        if item is None and len(await self._control.list(_key(bucket))) >= _CONFIGURATIONS_MAX:
            raise TooManyConfigurations
        if previous is None or previous.inventory != inventory:
            has_maps = any(field in MAP_FIELDS for field in inventory.fields)
            await self._features.require(INVENTORY_MAPS if has_maps else INVENTORY)
            last = None if previous is None else previous.last
            state = InventoryState(bucket.name, bucket.bucket_id, inventory, call.now, last=last)
            await self._control.put(key, CODEC.encode(state))
        return EmptyOutput()

    async def get_inventory(self, call: Call, request: InventoryInput) -> Inventory:
        return (await self._read(call.bucket, request.id))[0].inventory

    async def list_inventories(self, call: Call, request: InventoryInput) -> InventoryPage:
        states = await self.states(call.bucket, after=request.id, limit=_PAGE + 1)
        return InventoryPage([state.inventory for state in states[:_PAGE]], len(states) > _PAGE)

    async def delete_inventory(self, call: Call, request: InventoryInput) -> EmptyOutput:
        if not await self._control.delete(_key(call.bucket, request.id)):
            raise NoSuchConfiguration(bucket_name=call.bucket.name)
        return EmptyOutput()

    async def states(
        self, bucket: BucketRecord, *, after: str = "", limit: int = 0
    ) -> list[InventoryState]:
        items = await self._control.list(_key(bucket), after=_key(bucket, after), limit=limit)
        return [CODEC.decode(item.value) for item in items]

    async def run_now(self, bucket: BucketRecord, name: str, now: Instant) -> InventoryState:
        """Make a report or its retry due. A disabled configuration and a running report are left as they are."""
        for _ in range(_TRIES_MAX):
            state, revision = await self._read(bucket, name)
            if not state.inventory.is_enabled or (state.due <= now and not state.error):
                return state
            state = replace(state, due=now, error="", failures=0)
            key, value = _key(bucket, name), CODEC.encode(state)
            if await self._control.put(key, value, expected_revision=revision) is not None:
                return state
        raise OperationAborted(bucket_name=bucket.name)

    async def _read(self, bucket: BucketRecord, name: str) -> tuple[InventoryState, int]:
        item = await self._control.get(_key(bucket, name))
        if item is None:
            raise NoSuchConfiguration(bucket_name=bucket.name)
        return CODEC.decode(item.value), item.revision

    async def _checked(self, call: Call, inventory: Inventory) -> Inventory:
        require_format(inventory.format)
        destination = await self._registry.find(inventory.bucket)
        if destination is None:
            raise InvalidS3DestinationBucket(f"The bucket {inventory.bucket} does not exist.")
        if destination.region != call.bucket.region:
            raise InvalidS3DestinationBucket("The destination must be in the region of the source.")
        key = f"{inventory.folder(call.bucket.name)}data/*"
        inventory = replace(
            inventory, author=await call.permission.as_writer(destination, key.encode())
        )
        await self._authorizer.authorize(
            route_of(call.bucket, inventory), destination, key, call.now
        )
        return inventory


def require_format(name: str) -> None:
    """Raise `NotImplementedByStore` if this installation cannot write a format."""
    if name != "CSV" and find_spec("pyarrow") is None:
        raise NotImplementedByStore(
            f"{name} reports need pyarrow. Choose CSV, or install objstore with the extra parquet on every node, "
            "as in pip install '.[parquet]'.",
            operation="PutBucketInventoryConfiguration",
        )


def route_of(source: BucketRecord, inventory: Inventory) -> Route:
    mode = inventory.encryption
    sse = EncryptionRequest(EncryptionMode(mode), inventory.key_id) if mode else None
    return Route(
        INVENTORY_SERVICE,
        source,
        inventory.bucket,
        inventory.author,
        inventory.account_id,
        sse,
    )


def _key(bucket: BucketRecord, name: str = "") -> str:
    return f"{INVENTORIES}{bucket.bucket_id.hex()}/{name}"
