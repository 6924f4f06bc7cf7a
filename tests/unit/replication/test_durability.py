"""What a store promises, in words."""

from __future__ import annotations

import pytest

from objstore.model.objects import Scheme
from objstore.replication.scheme import describe


@pytest.mark.parametrize(
    ("scheme", "words"),
    [
        (Scheme(1, 0), "one copy, synced before every acknowledgement"),
        (Scheme(1, 2), "3 copies, acknowledged on 2 nodes"),
        (Scheme(4, 2), "4+2 erasure coding, acknowledged on 5 nodes, survives the loss of any 2"),
    ],
)
def test_what_may_fail_is_named(scheme, words) -> None:
    """Whoever reads `directories` where machines are meant believes that one of them is enough."""
    assert describe(scheme, "nodes") == words


def test_what_is_told_is_how_most_data_is_kept() -> None:
    """A banner that promises two losses, where the default is to survive one, costs somebody his data."""
    words = "2+1 erasure coding, acknowledged on 3 directories, survives the loss of any 1"
    assert describe(Scheme(1, 2), is_reduced=True) == words
