"""Inventory configurations, with the decoder and the encoders of their four operations (s3 rule 6.10)."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from objstore.model.errors import IdMismatch, InvalidS3DestinationBucket, MalformedXml
from objstore.model.names import is_bucket_name
from objstore.model.versioned import RecordCodec
from objstore.policy.author import Author
from objstore.s3.configurations.access_logging import check_prefix
from objstore.s3.configurations.kind import ConfigurationKind
from objstore.s3.decode.address import document_of, required
from objstore.s3.encode.documents import xml_reply
from objstore.s3.encode.objects import done_without_content
from objstore.s3.objects.encryption import check_key_id
from objstore.s3.operation import Encoder, Operation
from objstore.s3.reply import Reply
from objstore.s3.request import S3Request
from objstore.s3.syntax.arguments import invalid_argument
from objstore.s3.syntax.xml import Element, nested, optional_tags, tag

__all__ = [
    "BUCKET_ARN",
    "INVENTORY_DOCUMENT",
    "MAP_FIELDS",
    "OPTIONAL_FIELDS",
    "Inventory",
    "InventoryInput",
    "InventoryPage",
    "check_inventory_id",
    "with_inventory",
]

BUCKET_ARN: Final = "arn:aws:s3:::"
MAP_FIELDS: Final = ("ObjectTags", "UserMetadata")
"""Extensions of S3's fields, named like the columns of S3 Metadata tables."""
OPTIONAL_FIELDS: Final = (
    *("Size", "LastModifiedDate", "ETag", "StorageClass", "IsMultipartUploaded"),
    *("ReplicationStatus", "EncryptionStatus", "ObjectLockRetainUntilDate", "ObjectLockMode"),
    *("ObjectLockLegalHoldStatus", "IntelligentTieringAccessTier", "BucketKeyStatus"),
    *("ChecksumAlgorithm", "ObjectAccessControlList", "ObjectOwner", "LifecycleExpirationDate"),
    *("ObjectLockEventHoldStatus", "ObjectLockEventHoldDuration"),
    "IntelligentTieringReferenceDate",
    *MAP_FIELDS,
)
"""In the order of a report's columns."""
_ROOT: Final = "InventoryConfiguration"
_ID: Final = re.compile(r"(?!\.{1,2}$)[A-Za-z0-9._-]{1,64}")
_FILTER_BYTES_MAX: Final = 1024


class Inventory(Struct, frozen=True, array_like=True, kw_only=True):
    """One inventory configuration. None stands for an element that the client omitted."""

    id: str
    is_enabled: bool
    frequency: str
    versions: str
    filter_prefix: str | None
    fields: tuple[str, ...]
    format: str
    bucket: str
    account_id: str | None
    prefix: str | None
    encryption: str
    """`SSE-S3`, `SSE-KMS`, or empty for the default of the destination."""
    key_id: str
    author: Author | None = None
    """The caller that saved the configuration, if it had permission to write to the destination."""

    def folder(self, source: str) -> str:
        """Return the key prefix of all reports about a source bucket."""
        prefix = self.prefix.removesuffix("/") + "/" if self.prefix else ""
        return f"{prefix}{source}/{self.id}/"


class InventoryInput(Struct, frozen=True):
    """Input of the four operations. For a listing, `id` is the continuation token."""

    id: str
    value: Inventory | None = None


class InventoryPage(Struct, frozen=True):
    """Output of ListBucketInventoryConfigurations."""

    inventories: Sequence[Inventory]
    is_truncated: bool


def with_inventory(operation: Operation) -> Operation:
    """Connect a row of the operations table to its handler, decoder and encoder if it is an inventory operation."""
    rows: dict[str, tuple[str, Encoder]] = {
        "DeleteBucketInventoryConfiguration": ("delete_inventory", done_without_content),
        "GetBucketInventoryConfiguration": ("get_inventory", _encode),
        "ListBucketInventoryConfigurations": ("list_inventories", _encode_page),
        "PutBucketInventoryConfiguration": ("put_inventory", done_without_content),
    }
    if operation.name not in rows:
        return operation
    handler, encode = rows[operation.name]
    return replace(operation, handler=handler, decode=_decode, encode=encode)


def check_inventory_id(given: str, name: str = "Id") -> None:
    if _ID.fullmatch(given) is None:
        message = f"The {name} must be 1 to 64 letters, digits, periods, hyphens or underscores."
        raise invalid_argument(message, name=name, value=given)


def _decode(request: S3Request, document: Element | None) -> InventoryInput:
    name = "id" if "id" in request.query else "continuation-token"
    given = request.query.get(name) or ""
    if given or name == "id":
        check_inventory_id(given, name)
    if request.method != "PUT":
        return InventoryInput(given)
    value = _parse(document_of(document, _ROOT))
    if value.id != given:
        raise IdMismatch
    return InventoryInput(given, value)


def _encode(value: Inventory, _request: S3Request) -> Reply:
    return xml_reply(_ROOT, _render(value))


def _encode_page(page: InventoryPage, request: S3Request) -> Reply:
    inner = optional_tags(ContinuationToken=request.query.get("continuation-token"))
    inner += "".join(nested(_ROOT, _render(value)) for value in page.inventories)
    inner += tag("IsTruncated", page.is_truncated)
    if page.is_truncated:
        inner += tag("NextContinuationToken", page.inventories[-1].id)
    return xml_reply("ListInventoryConfigurationsResult", inner)


def _parse(root: Element) -> Inventory:
    simple = ("Id", "IsEnabled", "IncludedObjectVersions")
    root.only((*simple, "Destination", "Filter", "OptionalFields", "Schedule"))
    destination = _only_child(required(root.child("Destination")), "S3BucketDestination")
    destination.only(("AccountId", "Bucket", "Format", "Prefix", "Encryption"))
    arn = required(destination.text_of("Bucket"))
    if not (arn.startswith(BUCKET_ARN) and is_bucket_name(arn.removeprefix(BUCKET_ARN))):
        raise InvalidS3DestinationBucket("Invalid bucket ARN.")
    account_id, prefix = destination.text_of("AccountId"), destination.text_of("Prefix")
    check_prefix(prefix or "", "Prefix")
    if account_id is not None and re.fullmatch(r"[0-9]{12}", account_id) is None:
        raise invalid_argument("AccountId must be 12 digits.", name="AccountId", value=account_id)
    selector = root.child("Filter")
    filter_prefix = None if selector is None else _only_child(selector, "Prefix").text
    if len((filter_prefix or "").encode()) > _FILTER_BYTES_MAX:
        raise MalformedXml
    fields = root.child("OptionalFields") or Element("")
    fields.only(("Field",))
    frequency = _only_child(required(root.child("Schedule")), "Frequency")
    encryption, key_id = _encryption(destination.child("Encryption"))
    return Inventory(
        id=required(root.text_of("Id")),
        is_enabled=_choice(root.child("IsEnabled"), ("true", "false")) == "true",
        frequency=_choice(frequency, ("Daily", "Weekly")),
        versions=_choice(root.child("IncludedObjectVersions"), ("All", "Current")),
        filter_prefix=filter_prefix,
        fields=tuple(dict.fromkeys(_choice(field, OPTIONAL_FIELDS) for field in fields.children)),
        format=_choice(destination.child("Format"), ("CSV", "ORC", "Parquet")),
        bucket=arn.removeprefix(BUCKET_ARN),
        account_id=account_id,
        prefix=prefix,
        encryption=encryption,
        key_id=key_id,
    )


def _only_child(element: Element, *names: str) -> Element:
    element.only(names)
    if len(element.children) != 1:
        raise MalformedXml
    return element.children[0]


def _choice(element: Element | None, values: Collection[str]) -> str:
    if element is None or element.text not in values:
        raise MalformedXml
    return element.text


def _encryption(element: Element | None) -> tuple[str, str]:
    if element is None or not element.children:
        return "", ""
    mode = _only_child(element, "SSE-S3", "SSE-KMS")
    key_id = _only_child(mode, "KeyId").text if mode.name == "SSE-KMS" else ""
    check_key_id(key_id, name="KeyId")
    return mode.name, key_id


def _render(value: Inventory) -> str:
    destination = optional_tags(AccountId=value.account_id, Bucket=BUCKET_ARN + value.bucket)
    destination += optional_tags(Format=value.format, Prefix=value.prefix)
    if value.encryption:
        key_id = tag("KeyId", value.key_id) if value.encryption == "SSE-KMS" else ""
        destination += nested("Encryption", f"<{value.encryption}>{key_id}</{value.encryption}>")
    return (
        tag("Id", value.id)
        + tag("IsEnabled", value.is_enabled)
        + nested("Filter", optional_tags(Prefix=value.filter_prefix))
        + nested("Destination", nested("S3BucketDestination", destination))
        + nested("Schedule", tag("Frequency", value.frequency))
        + tag("IncludedObjectVersions", value.versions)
        + nested("OptionalFields", "".join(tag("Field", field) for field in value.fields))
    )


INVENTORY_DOCUMENT: Final = ConfigurationKind(
    subresource="inventory",
    root=_ROOT,
    parse=_parse,
    render=_render,
    codec=RecordCodec(Inventory, version=1),
)
"""Only for setup files. A bucket has many inventories, so the generic handlers do not serve them."""
