"""A control store wrapper for startup, which retries calls for as long as the store is unavailable.

When an etcd member dies, etcd can lack a leader for a second or two. Without retries, a node that starts then would exit.

A retried compare-and-set can fail because its first attempt succeeded. Callers handle that like any conflict, by reading again.
It also fails if etcd was rebuilt in the meantime, because that renumbers the revisions.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Final, ParamSpec, TypeVar

import structlog

from objstore.cluster.control.cluster_id import RECOVERIES_KEY
from objstore.cluster.control.store import ControlStore
from objstore.model.errors import OtherCluster, StorageFull, Unavailable

__all__ = ["RetryingControlStore"]

P = ParamSpec("P")
T = TypeVar("T")

RETRY_S: Final = 0.2

_log = structlog.get_logger("objstore.control")


class RetryingControlStore:
    """A `ControlStore` that retries `get`, `put` and `delete` after `Unavailable`."""

    generation = 0

    def __init__(self, control: ControlStore) -> None:
        self.revision = control.revision
        self.list = control.list
        self.watch = control.watch
        self.get = _retrying(control, control.get, None)
        self.put = _retrying(control, control.put, None)
        self.delete = _retrying(control, control.delete, conflict=False)


def _retrying(
    control: ControlStore, method: Callable[P, Awaitable[T]], conflict: T
) -> Callable[P, Coroutine[Any, Any, T]]:
    async def call(*args: P.args, **kwargs: P.kwargs) -> T:
        is_logged = False
        recoveries = await control.list(RECOVERIES_KEY) if kwargs.get("expected_revision") else None
        while recoveries is None or recoveries == await control.list(RECOVERIES_KEY):
            try:
                return await method(*args, **kwargs)
            except (OtherCluster, StorageFull):
                raise
            except Unavailable as error:
                if not is_logged:
                    _log.warning("start_waits_for_control_store", cause=str(error))
                is_logged = True
            await asyncio.sleep(RETRY_S)
        return conflict

    return call
