"""Which questions about the whole store a node answers."""

from __future__ import annotations

from msgspec.structs import replace

from objstore.console.admin.inside import Inside
from objstore.server.console.store_operations import lacking


def test_a_node_offers_what_it_can_answer() -> None:
    """The console shows no page of other machines where there are none."""
    alone = Inside(None, {}, tuple, None, None, None, None)
    assert lacking(alone) == ("objstore:ChangeCluster",)
    assert lacking(replace(alone, others=object())) == ()
