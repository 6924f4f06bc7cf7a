"""The server access logging configuration of a bucket, and the keys of its log objects (s3 rule 6.4.4)."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from objstore.model.errors import MalformedXml, NotImplementedByStore
from objstore.model.instant import Instant
from objstore.model.objects import BucketRecord
from objstore.model.versioned import RecordCodec
from objstore.policy.author import Author
from objstore.s3.configurations.kind import ConfigurationKind
from objstore.s3.decode.address import required
from objstore.s3.syntax.arguments import invalid_argument
from objstore.s3.syntax.dates import iso_date
from objstore.s3.syntax.xml import Element, tag

__all__ = ["ACCESS_LOGGING", "AccessLogging", "check_prefix"]

_PREFIX_BYTES_MAX: Final = 512
"""Leaves room for the longest generated part of a key."""


class AccessLogging(Struct, frozen=True, array_like=True):
    """Where the access log of a bucket is delivered."""

    target_bucket: str
    target_prefix: str
    key_format: str = ""
    """`SimplePrefix`, `PartitionedPrefix`, or empty if the client named none."""
    date_source: str = ""
    """`EventTime`, `DeliveryTime`, or empty."""
    author: Author | None = None
    """The caller that saved the configuration, if it had permission to write to the target."""

    def object_key(self, source: BucketRecord, at: Instant, unique: str) -> str:
        date, time = iso_date(at)[:19].split("T")
        folder = ""
        if self.key_format == "PartitionedPrefix":
            day = date.replace("-", "/")
            folder = f"{source.owner_account}/{source.region}/{source.name}/{day}/"
        return f"{self.target_prefix}{folder}{date}-{time.replace(':', '-')}-{unique}"


def check_prefix(prefix: str, name: str) -> str:
    """Return the key prefix of delivered objects. Raises `InvalidArgument` if it is too long."""
    if len(prefix.encode()) > _PREFIX_BYTES_MAX:
        message = f"{name} must not be longer than {_PREFIX_BYTES_MAX} bytes."
        raise invalid_argument(message, name=name, value=prefix[:64])
    return prefix


def _parse(root: Element) -> AccessLogging | None:
    root.only(("LoggingEnabled",))
    enabled = root.child("LoggingEnabled")
    if enabled is None:
        return None
    enabled.only(("TargetBucket", "TargetPrefix", "TargetGrants", "TargetObjectKeyFormat"))
    bucket = required(enabled.text_of("TargetBucket"))
    prefix = check_prefix(required(enabled.text_of("TargetPrefix")), "TargetPrefix")
    grants = enabled.child("TargetGrants")
    if grants is not None and grants.children:
        raise NotImplementedByStore(
            "TargetGrants is not implemented. Grant access to the logs in the target's bucket policy.",
            operation="PutBucketLogging",
        )
    return AccessLogging(bucket, prefix, *_key_format(enabled.child("TargetObjectKeyFormat")))


def _key_format(element: Element | None) -> tuple[str, str]:
    if element is None or not element.children:
        return "", ""
    element.only(("SimplePrefix", "PartitionedPrefix"))
    chosen, *others = element.children
    chosen.only(("PartitionDateSource",) if chosen.name == "PartitionedPrefix" else ())
    date_source = chosen.text_of("PartitionDateSource")
    if others or date_source not in {None, "EventTime", "DeliveryTime"}:
        raise MalformedXml
    return chosen.name, date_source or ""


def _render(value: AccessLogging) -> str:
    inner = tag("TargetBucket", value.target_bucket) + tag("TargetPrefix", value.target_prefix)
    if name := value.key_format:
        source = tag("PartitionDateSource", value.date_source) if value.date_source else ""
        inner += f"<TargetObjectKeyFormat><{name}>{source}</{name}></TargetObjectKeyFormat>"
    return f"<LoggingEnabled>{inner}</LoggingEnabled>"


ACCESS_LOGGING: Final = ConfigurationKind(
    subresource="logging",
    root="BucketLoggingStatus",
    parse=_parse,
    render=_render,
    missing="",
    codec=RecordCodec(AccessLogging, version=1),
)
