"""The RPC through which `cluster status` gets warnings about stored policies."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import Final

import msgspec

from objstore.cluster.control.store import ControlStore
from objstore.service.policy_warnings import find_policy_warnings
from objstore.service.registry import BucketRegistry

__all__ = ["POLICY_WARNINGS", "policy_warning_methods"]

POLICY_WARNINGS: Final = "cluster.policy_warnings"
"""-> `list[PolicyWarning]`, of all accounts"""


def policy_warning_methods(
    control: ControlStore, registry: BucketRegistry
) -> Mapping[str, Callable[[bytes], Awaitable[bytes]]]:
    """Return the handler under its method name."""

    async def handle(_body: bytes) -> bytes:
        return msgspec.msgpack.encode(await find_policy_warnings(control, registry))

    return {POLICY_WARNINGS: handle}
