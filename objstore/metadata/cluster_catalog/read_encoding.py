"""The RPC encoding of catalog reads. The request and response types are derived from the method signatures of `Catalog`.

The arguments are a MessagePack map by parameter name, and the response is the method's return value. A new parameter needs a
default, because older nodes do not send it.
"""

from __future__ import annotations

import inspect
from functools import cache
from types import GenericAlias
from typing import Any, get_args, get_type_hints

import msgspec

from objstore.metadata.catalog import Catalog
from objstore.metadata.sqlite.reference_scan_by_key import ReferencePosition
from objstore.model.names import PartitionId

__all__ = ["Walk", "arguments_decoder", "position_bytes", "position_of", "result_decoder"]


class Walk(msgspec.Struct, frozen=True):
    """An RPC request for the next batch of a partition scan. `after` is the encoded `ReferencePosition` to resume from."""

    partition: PartitionId
    after: bytes
    limit: int


def position_bytes(position: ReferencePosition | None) -> bytes:
    """Encode a scan position for an RPC. None becomes empty bytes."""
    return b"" if position is None else msgspec.msgpack.encode(tuple(position))


def position_of(data: bytes) -> ReferencePosition | None:
    """Decode a scan position that was received in an RPC. Empty bytes become None."""
    return ReferencePosition(*msgspec.msgpack.decode(data)) if data else None


@cache
def arguments_decoder(name: str) -> msgspec.msgpack.Decoder[msgspec.Struct]:
    """Return the decoder for the arguments of a `Catalog` method."""
    method = getattr(Catalog, name)
    hints = get_type_hints(method)
    required, optional = [], []
    for field in list(inspect.signature(method).parameters.values())[1:]:
        kind = hints[field.name]
        if field.default in (field.empty, ...):
            required.append((field.name, kind))
        else:
            optional.append((field.name, kind, field.default))
    return msgspec.msgpack.Decoder(msgspec.defstruct(name, [*required, *optional], frozen=True))


@cache
def result_decoder(name: str, *, is_walk: bool = False) -> msgspec.msgpack.Decoder[Any]:
    """Return the MessagePack decoder for the return value of the `Catalog` method `name`.

    Set `is_walk` if the method returns a batch and a scan position. The position is then left as opaque bytes.
    """
    kind = get_type_hints(getattr(Catalog, name))["return"]
    return msgspec.msgpack.Decoder(
        GenericAlias(tuple, (get_args(kind)[0], bytes)) if is_walk else kind
    )
