"""What a node is asked of the partitions that it leads: each method that reads is a message, made from the port itself.

A question is a MessagePack map from the names of the parameters to their values, an answer what the method returns. A
parameter that is new has a default, for nodes that do not send it.
"""

from __future__ import annotations

import inspect
from functools import cache
from typing import Final, get_type_hints

import msgspec

from objstore.metadata.catalog import Catalog
from objstore.metadata.sqlite.reference_walk import ReferencePosition
from objstore.model.names import PartitionId

__all__ = ["LARGE", "Walk", "position_bytes", "position_of", "question_of"]

LARGE: Final = frozenset(
    {
        "find_parts",
        "list_current",
        "list_parts",
        "list_uploads",
        "list_versions",
    }
)
"""Methods whose answers may be longer than a frame."""


class Walk(msgspec.Struct, frozen=True):
    """`Catalog.references`: where a walk stands is nobody's business but the one's who answers."""

    partition: PartitionId
    after: bytes
    limit: int


def position_bytes(position: ReferencePosition | None) -> bytes:
    """Return a position as others keep it."""
    return b"" if position is None else msgspec.msgpack.encode(tuple(position))


def position_of(data: bytes) -> ReferencePosition | None:
    """Return the position of such bytes."""
    return ReferencePosition(*msgspec.msgpack.decode(data)) if data else None


@cache
def question_of(name: str) -> type[msgspec.Struct]:
    """Return the message of a method."""
    method = getattr(Catalog, name)
    hints = get_type_hints(method)
    required, optional = [], []
    for field in list(inspect.signature(method).parameters.values())[1:]:
        kind = hints[field.name]
        if field.default in (field.empty, ...):
            required.append((field.name, kind))
        else:
            optional.append((field.name, kind, field.default))
    return msgspec.defstruct(name, [*required, *optional], frozen=True)
