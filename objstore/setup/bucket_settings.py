"""The table of bucket settings: how each is parsed, shown, read and written."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from objstore.config.quantities import format_duration
from objstore.model.buckets.snapshots import check_schedule_name
from objstore.model.changes import FeedSettings
from objstore.model.errors import MalformedXml
from objstore.model.lifecycle.rules import Lifecycle, MinimumSize
from objstore.model.objects import BucketRecord, Tags, Versioning
from objstore.model.stored_form import CompressionSetting
from objstore.s3.configurations import KINDS
from objstore.s3.configurations.aws_json import from_json, to_json
from objstore.s3.configurations.change_feed import CHANGE_FEED
from objstore.s3.configurations.inventory import (
    INVENTORY_DOCUMENT,
    Inventory,
    InventoryInput,
    check_inventory_id,
)
from objstore.s3.configurations.kind import Configuration, ConfigurationKind
from objstore.s3.configurations.lifecycle import LIFECYCLE, parse_minimum_size
from objstore.s3.configurations.notification import NOTIFICATION, NotificationRequest
from objstore.s3.inputs import PutBucketVersioningInput
from objstore.s3.objects.tagging import tag_set_of
from objstore.s3.syntax import xml
from objstore.service.reports.inventory import require_format
from objstore.service.snapshots.schedules import Schedule, check_schedules
from objstore.setup import quantities, schema
from objstore.setup.store_services import StoreServices

_MINIMUM_SIZE: Final = "TransitionDefaultMinimumObjectSize"
_COMPRESSION: Final = {
    "on": CompressionSetting(is_enabled=True),
    "on-with-encrypted": CompressionSetting(is_enabled=True, allows_encrypted=True),
    "off": CompressionSetting(),
}


class Field(NamedTuple):
    """A field of the bucket record. These include all that grants access, and change in one write."""

    parse: Callable[[Any], Any]
    show: Callable[[Any], Any]
    name: str


class Setting(NamedTuple):
    """A setting that is stored separately. A false value means that it is absent."""

    parse: Callable[[Any], Any]
    show: Callable[[Any], Any]
    read: Callable[[StoreServices, BucketRecord], Awaitable[Any]]
    write: Callable[[StoreServices, BucketRecord, Any], Awaitable[object]]


async def read_setting(store: StoreServices, bucket: BucketRecord, name: str) -> Any:
    row = SETTINGS[name]
    return getattr(bucket, row.name) if isinstance(row, Field) else await row.read(store, bucket)


def show_settings(found: dict[str, Any]) -> dict[str, Any]:
    return {
        name: msgspec.to_builtins(SETTINGS[name].show(one)) for name, one in found.items() if one
    }


# --- AWS's documents


def _parse(kind: ConfigurationKind[Any], document: Any) -> Any:
    """Accept what `aws s3api` takes, and what it prints."""
    members = dict(document)
    minimum_size = members.pop(_MINIMUM_SIZE, None) if kind is LIFECYCLE else None
    inner = members[kind.root] if members.keys() == {kind.root} else members
    try:
        value = kind.read(from_json(kind.root, inner, kind.subresource))
    except MalformedXml as error:
        raise ValueError(
            error.message or f"a member of this {kind.root} is missing, or has an invalid value"
        ) from None
    if isinstance(value, Lifecycle):
        return replace(value, minimum_size=parse_minimum_size(minimum_size))
    return value


def _show(kind: ConfigurationKind[Any], value: Any) -> Any:
    text = xml.document(kind.root, kind.render(value))
    document = to_json(xml.decode(text, bytes_max=len(text)))
    if isinstance(value, Lifecycle) and value.minimum_size is not MinimumSize.ALL_CLASSES:
        document[_MINIMUM_SIZE] = value.minimum_size.value
    return document


def _configuration(subresource: str) -> Field | Setting:
    kind = KINDS[subresource]
    parse, show = partial(_parse, kind), partial(_show, kind)
    if kind.field and (codec := kind.codec):
        return Field(
            lambda one: codec.encode(parse(one)), lambda one: show(codec.decode(one)), kind.field
        )
    if kind.field:
        return Field(parse, show, kind.field)

    async def write(store: StoreServices, bucket: BucketRecord, value: Any) -> None:
        request = Configuration(kind, value)
        if kind is NOTIFICATION:  # A target that is down must not stop a server's start.
            request = NotificationRequest(kind, value, skips_validation=True)
        await store.handlers["set_bucket_configuration"](store.call(bucket), request)

    return Setting(
        parse, show, lambda store, bucket: store.configurations.read(bucket, kind), write
    )


def _parse_inventories(documents: list[Any]) -> dict[str, Inventory]:
    found = {}
    for inventory in map(partial(_parse, INVENTORY_DOCUMENT), documents):
        check_inventory_id(inventory.id)
        require_format(inventory.format)
        if inventory.id in found:
            raise ValueError(f"the Id {inventory.id} appears twice")
        found[inventory.id] = inventory
    return found


def _show_inventories(found: dict[str, Inventory]) -> list[Any]:
    return [_show(INVENTORY_DOCUMENT, found[name]) for name in sorted(found)]


async def _read_inventories(store: StoreServices, bucket: BucketRecord) -> dict[str, Inventory]:
    return {one.inventory.id: one.inventory for one in await store.inventories.states(bucket)}


async def _write_inventories(
    store: StoreServices, bucket: BucketRecord, new: dict[str, Inventory] | None
) -> None:
    for name in (await _read_inventories(store, bucket)).keys() - (new or {}):
        await store.inventories.delete_inventory(store.call(bucket), InventoryInput(name))
    for name, inventory in (new or {}).items():
        await store.inventories.put_inventory(store.call(bucket), InventoryInput(name, inventory))


# --- other settings


def _parse_tags(tags: dict[str, str]) -> Tags:
    pairs = [{"Key": key, "Value": value} for key, value in tags.items()]
    return tag_set_of(from_json("TagSet", {"Tags": pairs}, "tagging"))


def _show_compression(setting: CompressionSetting) -> str:
    return next((name for name, one in _COMPRESSION.items() if one == setting), "off")


async def _read_versioning(store: StoreServices, bucket: BucketRecord) -> str:
    return (await store.registry.versioning.get(bucket, store.directory.now())).value


async def _write_versioning(store: StoreServices, bucket: BucketRecord, state: str) -> None:
    request = PutBucketVersioningInput(bucket.name, Versioning(state))
    await store.buckets.put_bucket_versioning(store.call(bucket), request)


async def _read_window(store: StoreServices, bucket: BucketRecord) -> int:
    window = await store.windows.read(bucket)
    return window.confirmed_s if window else 0


async def _write_window(store: StoreServices, bucket: BucketRecord, seconds: int | None) -> None:
    await store.windows.write(bucket, seconds or 0)


async def _read_feed(store: StoreServices, bucket: BucketRecord) -> int:
    feed = await store.configurations.read(bucket, CHANGE_FEED)
    return feed.retention_s if feed and not feed.until else 0


async def _write_feed(store: StoreServices, bucket: BucketRecord, seconds: int | None) -> None:
    feed = FeedSettings(seconds) if seconds else None
    await store.configurations.write(bucket, CHANGE_FEED, feed, store.directory.now())


def _parse_schedules(declared: dict[str, schema.Schedule]) -> dict[str, Schedule]:
    found = {}
    for name, one in declared.items():
        check_schedule_name(name)
        every_s = quantities.parse_seconds(one.every, 366 * quantities.DAY_S)
        if not every_s or every_s % 60:
            raise ValueError(f"{name}.every must be whole minutes")
        found[name] = Schedule(name, every_s, one.keep)
    check_schedules(found.values())
    return found


def _show_schedules(found: dict[str, Schedule]) -> dict[str, schema.Schedule]:
    return {
        name: schema.Schedule(format_duration(one.every_s), one.keep) for name, one in found.items()
    }


async def _read_schedules(store: StoreServices, bucket: BucketRecord) -> dict[str, Schedule]:
    return {one.name: one for one in await store.schedules.read(bucket)}


async def _write_schedules(
    store: StoreServices, bucket: BucketRecord, new: dict[str, Schedule] | None
) -> None:
    old, new = await _read_schedules(store, bucket), new or {}
    for name in old.keys() - new:
        await store.schedules.remove(bucket, name)
    # Those that shrink make room for the others.
    for schedule in sorted(new.values(), key=lambda one: one.keep - (new | old)[one.name].keep):
        await store.schedules.put(bucket, schedule)


SETTINGS: Final[dict[str, Field | Setting]] = {
    "versioning": Setting(str, str, _read_versioning, _write_versioning),
    "tags": Field(_parse_tags, lambda tags: dict(sorted(tags)), "tags"),
    "quota": Field(quantities.parse_quota, quantities.show_quota, "quota"),
    "limit": Field(quantities.parse_limit, quantities.show_limit, "rate_limit"),
    "compression": Field(_COMPRESSION.get, _show_compression, "compression"),
    "restore_window": Setting(
        quantities.parse_seconds, format_duration, _read_window, _write_window
    ),
    "change_feed": Setting(quantities.parse_seconds, format_duration, _read_feed, _write_feed),
    "snapshot_schedules": Setting(
        _parse_schedules, _show_schedules, _read_schedules, _write_schedules
    ),
    "policy": Field(lambda document: quantities.compact(document).encode(), json.loads, "policy"),
    "public_access_block": _configuration("publicAccessBlock"),
    "ownership_controls": _configuration("ownershipControls"),
    "cors": _configuration("cors"),
    "object_lock": _configuration("object-lock"),
    "encryption": _configuration("encryption"),
    "website": _configuration("website"),
    "request_payment": _configuration("requestPayment"),
    "accelerate": _configuration("accelerate"),
    "notification": _configuration("notification"),
    "replication": _configuration("replication"),
    "lifecycle": _configuration("lifecycle"),
    "logging": _configuration("logging"),
    "inventory": Setting(
        _parse_inventories, _show_inventories, _read_inventories, _write_inventories
    ),
}
"""In the order of writing: what protects objects precedes the lifecycle rules that delete them."""
