"""How a node with replicated stores lets its workers read beside it."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

from objstore.cluster.control.proxy_store import STATE_WORD, ProxyEndpoint
from objstore.metadata.workers.serving_board import ServingBoard
from objstore.metadata.workers.writer import WriterEndpoint
from objstore.rpc.shared_page import SharedPage
from objstore.server.replicated import ReplicatedNode
from objstore.server.workers.drive_updates import DirectoryEndpoint

__all__ = ["share_replicated"]


def share_replicated(
    node: ReplicatedNode, page: SharedPage
) -> dict[str, Callable[[bytes], Awaitable[bytes]]]:
    """Show workers which file may be read, and return what answers their questions."""
    keeper = node.replicas.keeper
    board = ServingBoard(page, keeper.suspect)
    keeper.publish_to(board.show)
    node.control.publish_to(partial(page.__setitem__, STATE_WORD))
    return {
        **board.methods,
        **ProxyEndpoint(node.control).methods,
        **WriterEndpoint(node.catalog.submit_to).methods,
        **DirectoryEndpoint(node.sites).methods,
    }
