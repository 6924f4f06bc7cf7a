"""Caches for the calls that polling loops repeat. They change no trace, which a test checks with `--no-caches`."""

from __future__ import annotations

import pkgutil
from functools import cache
from pathlib import Path
from typing import Any, Final

from tests.kit.control_simulation.seams import Seams

__all__ = ["install_caches"]

_PURE: Final = (
    "objstore.etcd.client.server_pool.parse_endpoint",
    "objstore.etcd.client.messages.decode_reply",
    "objstore.etcd.client.versions.check_server_version",
    "objstore.cluster.nodes.decode_node",
    "objstore.etcd.removal.node_address",
)


def install_caches(seams: Seams) -> None:
    for function in map(pkgutil.resolve_name, _PURE):
        seams.replace(function, cache(function))
    for name in ("__truediv__", "with_name", "with_suffix"):
        _cache(Path, name)


def _cache(owner: type, name: str) -> Any:
    setattr(owner, name, cached := cache(getattr(owner, name)))
    return cached
