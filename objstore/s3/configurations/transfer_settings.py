"""The request payment and transfer acceleration settings of a bucket. `objstore.s3.authorization.access` enforces the first."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from objstore.model.errors import BadRequestError, MalformedXml
from objstore.model.objects import BucketRecord
from objstore.model.versioned import RecordCodec
from objstore.s3.configurations.kind import ConfigurationKind
from objstore.s3.syntax.xml import Element, tag

__all__ = ["ACCELERATE", "REQUEST_PAYMENT"]


class RequesterPays(Struct, frozen=True, array_like=True):
    """Stored only while the requester pays, so authorization needs no more than the reference in the bucket record."""


class Acceleration(Struct, frozen=True, array_like=True):
    """The status that clients read back. It has no effect on requests."""

    is_enabled: bool


REQUESTER_PAYS_CODEC: Final = RecordCodec(RequesterPays, version=1)
ACCELERATION_CODEC: Final = RecordCodec(Acceleration, version=1)


def _is_first(root: Element, name: str, first: str, second: str) -> bool:
    """Read the only child, which must have one of two values."""
    root.only((name,))
    text = root.text_of(name)
    if text not in {first, second}:
        raise MalformedXml
    return text == first


def _parse_payer(root: Element) -> RequesterPays | None:
    return RequesterPays() if _is_first(root, "Payer", "Requester", "BucketOwner") else None


def _validate_acceleration(_: Acceleration, bucket: BucketRecord) -> None:
    if "." in bucket.name:
        raise BadRequestError(
            "S3 Transfer Acceleration is not supported for buckets with periods (.) in their names"
        )


REQUEST_PAYMENT: Final = ConfigurationKind(
    subresource="requestPayment",
    root="RequestPaymentConfiguration",
    parse=_parse_payer,
    render=lambda _: tag("Payer", "Requester"),
    missing=tag("Payer", "BucketOwner"),
    codec=REQUESTER_PAYS_CODEC,
)

ACCELERATE: Final = ConfigurationKind(
    subresource="accelerate",
    root="AccelerateConfiguration",
    parse=lambda root: Acceleration(_is_first(root, "Status", "Enabled", "Suspended")),
    render=lambda value: tag("Status", "Enabled" if value.is_enabled else "Suspended"),
    missing="",
    validate=_validate_acceleration,
    codec=ACCELERATION_CODEC,
)
