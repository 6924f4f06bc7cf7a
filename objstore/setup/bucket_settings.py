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
from objstore.setup.file import compact_json
from objstore.setup.store_services import StoreServices

_MINIMUM_SIZE_MEMBER: Final = "TransitionDefaultMinimumObjectSize"
"""A member of the lifecycle JSON of `aws s3api`. S3 sends it as a header, so the XML document does not have it."""
_SCHEDULE_PERIOD_S_MAX: Final = 366 * quantities.DAY_S
"""The longest period of a snapshot schedule, as in the admin API."""
_MINUTE_S: Final = 60
_COMPRESSION_BY_NAME: Final = {
    "on": CompressionSetting(is_enabled=True),
    "on-with-encrypted": CompressionSetting(is_enabled=True, allows_encrypted=True),
    "off": CompressionSetting(),
}


class RecordField(NamedTuple):
    """A setting that is a field of the bucket record. These include all that grants access, and change in one write."""

    parse: Callable[[Any], Any]
    """Turns the file's notation into the value of the field."""
    show: Callable[[Any], Any]
    """Turns the value of the field into the file's notation."""
    field_name: str


class SeparateSetting(NamedTuple):
    """A setting that is stored outside the bucket record. A false value means that it is absent."""

    parse: Callable[[Any], Any]
    """Turns the file's notation into the value that `read` returns and `write` takes."""
    show: Callable[[Any], Any]
    """Turns that value into the file's notation."""
    read: Callable[[StoreServices, BucketRecord], Awaitable[Any]]
    write: Callable[[StoreServices, BucketRecord, Any], Awaitable[object]]


async def read_setting(store: StoreServices, bucket: BucketRecord, setting: str) -> Any:
    """Return the stored value of the setting with this name in the file. A false value means that it is absent."""
    definition = SETTINGS[setting]
    if isinstance(definition, RecordField):
        return getattr(bucket, definition.field_name)
    return await definition.read(store, bucket)


def show_settings(values: dict[str, Any]) -> dict[str, Any]:
    """Return the values of bucket settings in the file's notation, as plain JSON types. Absent settings are left out."""
    shown = {}
    for setting, value in values.items():
        if value:
            shown[setting] = msgspec.to_builtins(SETTINGS[setting].show(value))
    return shown


# --- S3 configurations, which a file declares as AWS's JSON


def _parse_document(kind: ConfigurationKind[Any], document: Any) -> Any:
    """Parse an S3 configuration from the JSON that `aws s3api` takes or prints, with the parser for S3 requests."""
    members = dict(document)
    minimum_size = None
    if kind is LIFECYCLE:
        minimum_size = members.pop(_MINIMUM_SIZE_MEMBER, None)
    if members.keys() == {kind.root}:
        members = members[kind.root]  # `aws s3api` prints some documents inside their root element.
    try:
        value = kind.read(from_json(kind.root, members, kind.subresource))
    except MalformedXml as error:
        raise ValueError(
            error.message or f"a member of this {kind.root} is missing, or has an invalid value"
        ) from None
    if isinstance(value, Lifecycle):
        return replace(value, minimum_size=parse_minimum_size(minimum_size))
    return value


def _show_document(kind: ConfigurationKind[Any], value: Any) -> Any:
    """Return an S3 configuration as the JSON that `aws s3api` takes, by converting its XML document."""
    text = xml.document(kind.root, kind.render(value))
    document = to_json(xml.decode(text, bytes_max=len(text)))
    if isinstance(value, Lifecycle) and value.minimum_size is not MinimumSize.ALL_CLASSES:
        document[_MINIMUM_SIZE_MEMBER] = value.minimum_size.value
    return document


def _s3_configuration(subresource: str) -> RecordField | SeparateSetting:
    """Return the entry of `SETTINGS` for the S3 configuration with this subresource, such as "cors"."""
    kind = KINDS[subresource]
    if kind.field:
        return _configuration_in_record(kind)
    return _separate_configuration(kind)


def _configuration_in_record(kind: ConfigurationKind[Any]) -> RecordField:
    """Return the entry for an S3 configuration that is a field of the bucket record. A kind with a codec is stored encoded."""

    def parse(document: Any) -> Any:
        value = _parse_document(kind, document)
        return kind.codec.encode(value) if kind.codec else value

    def show(stored: Any) -> Any:
        value = kind.codec.decode(stored) if kind.codec else stored
        return _show_document(kind, value)

    return RecordField(parse=parse, show=show, field_name=kind.field)


def _separate_configuration(kind: ConfigurationKind[Any]) -> SeparateSetting:
    """Return the entry for an S3 configuration that is stored outside the bucket record, and is written by S3's own handler."""

    async def read(store: StoreServices, bucket: BucketRecord) -> Any:
        return await store.configurations.read(bucket, kind)

    async def write(store: StoreServices, bucket: BucketRecord, value: Any) -> None:
        request = Configuration(kind, value)
        if kind is NOTIFICATION:  # A target that is down must not stop a server's start.
            request = NotificationRequest(kind, value, skips_validation=True)
        await store.handlers["set_bucket_configuration"](store.root_call(bucket), request)

    return SeparateSetting(
        parse=partial(_parse_document, kind),
        show=partial(_show_document, kind),
        read=read,
        write=write,
    )


# --- inventories


def _parse_inventories(documents: list[Any]) -> dict[str, Inventory]:
    """Parse and check a bucket's inventory configurations, and return them by their ID."""
    inventories = {}
    for document in documents:
        inventory = _parse_document(INVENTORY_DOCUMENT, document)
        check_inventory_id(inventory.id)
        require_format(inventory.format)
        if inventory.id in inventories:
            raise ValueError(f"the Id {inventory.id} appears twice")
        inventories[inventory.id] = inventory
    return inventories


def _show_inventories(inventories: dict[str, Inventory]) -> list[Any]:
    """Return inventory configurations as AWS's JSON, sorted by their ID."""
    ids = sorted(inventories)
    return [_show_document(INVENTORY_DOCUMENT, inventories[inventory_id]) for inventory_id in ids]


async def _read_inventories(store: StoreServices, bucket: BucketRecord) -> dict[str, Inventory]:
    """Return a bucket's stored inventory configurations by their ID."""
    states = await store.inventories.states(bucket)
    return {state.inventory.id: state.inventory for state in states}


async def _write_inventories(
    store: StoreServices, bucket: BucketRecord, new: dict[str, Inventory] | None
) -> None:
    """Give a bucket exactly these inventory configurations, and delete its others. None deletes all."""
    new = new or {}
    old = await _read_inventories(store, bucket)
    for inventory_id in old.keys() - new.keys():
        request = InventoryInput(inventory_id)
        await store.inventories.delete_inventory(store.root_call(bucket), request)
    for inventory_id, inventory in new.items():
        request = InventoryInput(inventory_id, inventory)
        await store.inventories.put_inventory(store.root_call(bucket), request)


# --- snapshot schedules


def _parse_schedules(declarations: dict[str, schema.Schedule]) -> dict[str, Schedule]:
    """Parse a bucket's snapshot schedules, and check that one bucket can have them all. Return them by name."""
    schedules = {}
    for name, declared in declarations.items():
        check_schedule_name(name)
        every_s = quantities.parse_seconds(declared.every, _SCHEDULE_PERIOD_S_MAX)
        if every_s == 0 or every_s % _MINUTE_S != 0:
            raise ValueError(f"{name}.every must be whole minutes")
        schedules[name] = Schedule(name, every_s, declared.keep)
    check_schedules(schedules.values())
    return schedules


def _show_schedules(schedules: dict[str, Schedule]) -> dict[str, schema.Schedule]:
    """Return snapshot schedules as a file declares them."""
    return {
        name: schema.Schedule(every=format_duration(schedule.every_s), keep=schedule.keep)
        for name, schedule in schedules.items()
    }


async def _read_schedules(store: StoreServices, bucket: BucketRecord) -> dict[str, Schedule]:
    """Return a bucket's stored snapshot schedules by name."""
    return {schedule.name: schedule for schedule in await store.schedules.read(bucket)}


async def _write_schedules(
    store: StoreServices, bucket: BucketRecord, new: dict[str, Schedule] | None
) -> None:
    """Give a bucket exactly these snapshot schedules, and remove its others. None removes all."""
    new = new or {}
    old = await _read_schedules(store, bucket)
    for name in old.keys() - new.keys():
        await store.schedules.remove(bucket, name)

    def growth(schedule: Schedule) -> int:
        """Return how many more snapshots the schedule keeps than before, or 0 for a new schedule."""
        if schedule.name not in old:
            return 0
        return schedule.keep - old[schedule.name].keep

    # A bucket can have only so many snapshots. The schedules that shrink are written first, and make room for the others.
    for schedule in sorted(new.values(), key=growth):
        await store.schedules.put(bucket, schedule)


# --- other settings


def _parse_tags(tags: dict[str, str]) -> Tags:
    """Return a bucket's tags as they are stored. They pass through the parser of PutBucketTagging, which checks them."""
    pairs = [{"Key": key, "Value": value} for key, value in tags.items()]
    return tag_set_of(from_json("TagSet", {"Tags": pairs}, "tagging"))


def _show_tags(tags: Tags) -> dict[str, str]:
    """Return a bucket's stored tags as a table that is sorted by key."""
    return dict(sorted(tags))


def _parse_policy(document: Any) -> bytes:
    """Return a bucket policy as the JSON that the bucket record holds. The planner checks it later, with its principals."""
    return compact_json(document).encode()


def _parse_compression(name: str) -> CompressionSetting | None:
    """Return the compression setting with this name. "inherit" gives None, with which the bucket follows the store."""
    return _COMPRESSION_BY_NAME.get(name)


def _show_compression(setting: CompressionSetting) -> str:
    """Return the file's name for a compression setting. One that has no name is shown as "off"."""
    for name, candidate in _COMPRESSION_BY_NAME.items():
        if candidate == setting:
            return name
    return "off"


async def _read_versioning(store: StoreServices, bucket: BucketRecord) -> str:
    """Return "Enabled" or "Suspended", or an empty string if the bucket has never had versioning."""
    versioning = await store.registry.versioning.get(bucket, store.directory.now())
    return versioning.value


async def _write_versioning(store: StoreServices, bucket: BucketRecord, state: str) -> None:
    """Set a bucket's versioning to "Enabled" or "Suspended", as PutBucketVersioning does."""
    request = PutBucketVersioningInput(bucket.name, Versioning(state))
    await store.buckets.put_bucket_versioning(store.root_call(bucket), request)


async def _read_restore_window(store: StoreServices, bucket: BucketRecord) -> int:
    """Return the seconds of a bucket's restore window that are confirmed to be in effect, or 0 if it has no window."""
    window = await store.windows.read(bucket)
    return window.confirmed_s if window else 0


async def _write_restore_window(
    store: StoreServices, bucket: BucketRecord, seconds: int | None
) -> None:
    """Set the length of a bucket's restore window. 0 and None remove the window."""
    await store.windows.write(bucket, seconds or 0)


async def _read_change_feed(store: StoreServices, bucket: BucketRecord) -> int:
    """Return the retention of a bucket's permanent change feed in seconds, or 0 if it has none."""
    feed = await store.configurations.read(bucket, CHANGE_FEED)
    # A feed with an end time was enabled temporarily by a reader, and is not a setting.
    if feed is None or feed.until:
        return 0
    return feed.retention_s


async def _write_change_feed(
    store: StoreServices, bucket: BucketRecord, retention_s: int | None
) -> None:
    """Give a bucket a permanent change feed with this retention. 0 and None remove the feed."""
    feed = FeedSettings(retention_s) if retention_s else None
    await store.configurations.write(bucket, CHANGE_FEED, feed, store.directory.now())


SETTINGS: Final[dict[str, RecordField | SeparateSetting]] = {
    "versioning": SeparateSetting(
        parse=str, show=str, read=_read_versioning, write=_write_versioning
    ),
    "tags": RecordField(parse=_parse_tags, show=_show_tags, field_name="tags"),
    "quota": RecordField(
        parse=quantities.parse_quota, show=quantities.show_quota, field_name="quota"
    ),
    "limit": RecordField(
        parse=quantities.parse_limit, show=quantities.show_limit, field_name="rate_limit"
    ),
    "compression": RecordField(
        parse=_parse_compression, show=_show_compression, field_name="compression"
    ),
    "restore_window": SeparateSetting(
        parse=quantities.parse_seconds,
        show=format_duration,
        read=_read_restore_window,
        write=_write_restore_window,
    ),
    "change_feed": SeparateSetting(
        parse=quantities.parse_seconds,
        show=format_duration,
        read=_read_change_feed,
        write=_write_change_feed,
    ),
    "snapshot_schedules": SeparateSetting(
        parse=_parse_schedules, show=_show_schedules, read=_read_schedules, write=_write_schedules
    ),
    "policy": RecordField(parse=_parse_policy, show=json.loads, field_name="policy"),
    "public_access_block": _s3_configuration("publicAccessBlock"),
    "ownership_controls": _s3_configuration("ownershipControls"),
    "cors": _s3_configuration("cors"),
    "object_lock": _s3_configuration("object-lock"),
    "encryption": _s3_configuration("encryption"),
    "website": _s3_configuration("website"),
    "request_payment": _s3_configuration("requestPayment"),
    "accelerate": _s3_configuration("accelerate"),
    "notification": _s3_configuration("notification"),
    "replication": _s3_configuration("replication"),
    "lifecycle": _s3_configuration("lifecycle"),
    "logging": _s3_configuration("logging"),
    "inventory": SeparateSetting(
        parse=_parse_inventories,
        show=_show_inventories,
        read=_read_inventories,
        write=_write_inventories,
    ),
}
"""The bucket settings by their name in a file, in the order of writing: what protects objects precedes the lifecycle rules."""
