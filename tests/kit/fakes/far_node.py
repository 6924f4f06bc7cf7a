"""Another node that serves drives, in a thread of its own: calls to it cross a real socket, from whatever event loop."""

from __future__ import annotations

import asyncio
from concurrent.futures import Future
from threading import Thread
from types import TracebackType
from typing import Self

from objstore.cluster.peers.bulk_pool import BulkPool
from objstore.model.names import DriveId
from objstore.replication.drive_service import DriveService
from objstore.storage import Drive
from tests.kit.fakes.peer_nodes import listening, node
from tests.kit.fakes.router_client import router_with

__all__ = ["RemoteNode"]


class RemoteNode:
    """Serves `drives` for the length of a block."""

    def __init__(self) -> None:
        self.drives: dict[DriveId, Drive] = {}
        self._address: Future[str] = Future()
        self._end: Future[None] = Future()
        self._thread = Thread(target=lambda: asyncio.run(self._serve()), name="far node")

    def __enter__(self) -> Self:
        self._thread.start()
        self._address.result()
        return self

    def __exit__(
        self,
        _kind: type[BaseException] | None,
        _error: BaseException | None,
        _trace: TracebackType | None,
    ) -> None:
        self._end.set_result(None)
        self._thread.join()

    @property
    def address(self) -> str:
        """Where it is called."""
        return self._address.result()

    def pool(self) -> BulkPool:
        """Return connections to it; the caller closes them."""
        return BulkPool(self.address, node("near"))

    async def _serve(self) -> None:
        router = router_with(DriveService(self.drives).register)
        async with listening(node("far"), router) as (address, _):
            self._address.set_result(address)
            await asyncio.wrap_future(self._end)
