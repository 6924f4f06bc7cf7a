"""The stored request payment and transfer acceleration settings of a bucket (`docs/formats/website.md`)."""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from objstore.model.versioned import RecordCodec

__all__ = ["ACCELERATION_CODEC", "REQUESTER_PAYS_CODEC", "Acceleration", "RequesterPays"]


class RequesterPays(Struct, frozen=True, array_like=True):
    """Stored only while the requester pays, so authorization needs no more than the reference in the bucket record."""


class Acceleration(Struct, frozen=True, array_like=True):
    """The status that clients read back. It has no effect on requests."""

    is_enabled: bool


REQUESTER_PAYS_CODEC: Final = RecordCodec(RequesterPays, version=1)
ACCELERATION_CODEC: Final = RecordCodec(Acceleration, version=1)
