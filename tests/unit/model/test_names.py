"""Functions on keys."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from objstore.model.names import shared_prefix


@given(st.lists(st.text("a/éè", max_size=4), min_size=1))
def test_the_shared_prefix_is_the_longest_start_of_all_keys(keys):
    starts = [keys[0][:length] for length in range(len(keys[0]) + 1)]
    shared = [start for start in starts if all(key.startswith(start) for key in keys)]
    assert shared_prefix(keys) == shared[-1]


def test_no_keys_share_nothing():
    assert shared_prefix([]) == ""
