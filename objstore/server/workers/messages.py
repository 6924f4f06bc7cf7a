"""The RPC methods of a worker's lifecycle. Feature methods are declared beside their feature.

The main process and its workers are the same build, so no other version has to understand these messages.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import msgspec

from objstore.config.root_keys import RootKeys
from objstore.config.settings import Secret, Settings
from objstore.model.names import NodeId
from objstore.observability.metrics import ProcessCounts
from objstore.rpc.method import Codec, Method

__all__ = ["ASSIGNMENT", "COUNTS", "DRAIN", "RELOAD", "SERVING", "Assignment", "NodePlace"]


@dataclass(frozen=True, slots=True)
class NodePlace:
    """The main process's identity in the cluster."""

    node_id: NodeId
    secrets: Secret
    """Of the cluster, as its file says them."""


@dataclass(frozen=True, slots=True)
class Assignment:
    """Everything that a worker must know; its keys make it secret."""

    settings: Settings
    root_keys: RootKeys
    host_id: bytes
    is_replicated: bool = False
    """Whether the catalog is replicated."""
    place: NodePlace | None = None
    """None where there are no other nodes."""


def _plain(value: Any) -> str:
    if isinstance(value, Secret):
        return value.reveal()
    if isinstance(value, Path):
        return str(value)
    raise NotImplementedError(type(value))


def _rich(kind: type, value: Any) -> Any:
    return kind(value)


_ASSIGNMENT: Final = Codec[Assignment](
    msgspec.msgpack.Encoder(enc_hook=_plain).encode,
    lambda data: msgspec.msgpack.decode(data, type=Assignment, dec_hook=_rich),
)

# A worker calls the main process.
ASSIGNMENT: Final = Method[None, Assignment]("worker.assignment", 20.0, response=_ASSIGNMENT)
SERVING: Final = Method[None, None]("worker.serving", 20.0)
"""Reports that the worker accepts connections."""

# The main process calls a worker.
DRAIN: Final = Method[float, int]("owner.drain", 5.0)
"""Finish the requests within so many seconds, then exit. Returns how many were aborted. The caller extends the timeout."""
RELOAD: Final = Method[None, None]("owner.reload", 5.0)
"""Reload the TLS certificate."""
COUNTS: Final = Method[None, ProcessCounts]("owner.counts", 2.0)
