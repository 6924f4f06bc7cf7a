"""What the console says of nodes, put together from what each node hears and what the records of the cluster say."""

from __future__ import annotations

import pytest

from objstore.admin.nodes import next_loss, put_together
from objstore.cluster.nodes import ABSENT, DRAINED
from objstore.cluster.peers.peer import NodeView
from objstore.membership.changes import HoldingNode, Outlook
from objstore.model.objects import Scheme

COPIES = {1: Scheme(1, 0), 2: Scheme(1, 1), 3: Scheme(1, 2)}


def nodes_of(states, *, out=()):
    """Return nodes with a drive each, of which some get no data; those have none."""
    views = [NodeView(address=f"n{at}", state=state) for at, state in enumerate(states)]
    holding = [
        HoldingNode(
            address=view.address,
            node_id="",
            out=dict(out).get(view.address, ""),
            share=0 if view.address in dict(out) else 0.3,
        )
        for view in views
    ]
    return list(put_together(views, holding))


@pytest.mark.parametrize(
    ("states", "out", "losses_max", "is_in_place", "cost"),
    [
        (["self", "alive", "alive"], {}, 2, True, "nothing"),
        (["self", "suspect", "alive"], {}, 2, True, "nothing"),
        (["self", "alive"], {}, 1, True, "writes"),
        (["self", "alive", "down"], {}, 2, True, "pause"),
        (["self", "down", "down"], {}, 2, True, "data"),
        (["self", "alive", "alive"], {}, 0, False, "data"),
        (["self", "alive", "alive", "out"], {"n3": ABSENT}, 2, False, "pause"),
        (["self", "alive", "alive", "out"], {"n3": ABSENT}, 2, True, "nothing"),
    ],
)
def test_the_next_loss_is_told_before_it_happens(
    states, out, losses_max, is_in_place, cost
) -> None:
    """After the first loss somebody decides whether this can wait until Monday."""
    nodes = nodes_of(states, out=out)
    outlook = Outlook(
        scheme="",
        nodes=(),
        ring_version=2,
        is_in_place=is_in_place,
        moves_bytes=0,
        takes_s=0,
        pace=50,
        move=None,
        losses_max=losses_max,
    )
    taking = sum(bool(node.share) for node in nodes)
    assert next_loss(nodes, outlook, COPIES[taking]) == cost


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
