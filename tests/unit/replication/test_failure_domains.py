"""When a block may be acknowledged whose shards are on nodes with several drives."""

from __future__ import annotations

import pytest

from objstore.model.objects import Scheme
from objstore.replication.failure_domains import is_safe

NODES = {"a1": "a", "a2": "a", "b1": "b", "b2": "b", "c1": "c"}


@pytest.mark.parametrize(
    ("scheme", "places", "expected"),
    [
        (Scheme(1, 2), [["a1"], ["b1"]], True),
        (Scheme(1, 2), [["a1"], ["a2"]], False),
        (Scheme(1, 1), [["a1"], ["a2", "b1"]], True),
        (Scheme(2, 2), [["a1"], ["a2"], ["b1"]], False),
        (Scheme(2, 2), [["a1"], ["a2"], ["b1"], ["b2"]], True),
        (Scheme(2, 2), [["a1"], ["b1"], ["c1"]], True),
        (Scheme(2, 2), [["a1"], ["x"], ["y"]], True),
        (Scheme(1, 0), [["a1"]], True),
    ],
)
def test_a_node_may_go_and_enough_is_left(scheme, places, expected):
    """Shards are counted by what is left of them, not by drives: two on one node go together."""
    assert is_safe(scheme, dict(enumerate(places)), NODES) == expected
