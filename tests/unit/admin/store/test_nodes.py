"""What the console says of nodes, put together from what each node hears and what the records of the cluster say."""

from __future__ import annotations

from objstore.admin.store.nodes import put_together
from objstore.cluster.nodes import DRAINED
from objstore.cluster.peers.peer import NodeView
from objstore.node_management.changes.requests import HoldingNode


def test_a_node_that_left_the_list_is_shown_while_it_has_data() -> None:
    """Whoever starts all nodes with a shorter list must not believe that the machine is empty."""
    view = NodeView(address="n0", state="self")
    left = [
        HoldingNode(address="n1", node_id="1", out="", share=0.5),
        HoldingNode(address="n2", node_id="2", out=DRAINED, share=0),
    ]
    own, gone = put_together([view], left)
    assert (own.address, own.holds_data) == ("n0", False)
    assert (gone.address, gone.state, gone.share) == ("n1", "unlisted", 0.5)
