"""Lists in the options of `bench`, and sizes in its report."""

from __future__ import annotations

import pytest

from objstore.bench.units import parse_list, render_size
from objstore.config.quantities import parse_size


def test_lists_keep_their_order_and_name_nothing_twice() -> None:
    """Each row of the report stands once."""
    assert parse_list("1MiB, 4KiB,1024KiB,", parse_size) == (1 << 20, 4096)
    with pytest.raises(ValueError, match="empty"):
        parse_list(" , ", parse_size)


@pytest.mark.parametrize(
    "text", ["0B", "1000B", "1KiB", "1025B", "1MiB", "64MiB", "1GiB", "3072KiB"]
)
def test_sizes_are_shown_so_that_they_read_back(text) -> None:
    """What stands in a report can be typed into the next run."""
    size = parse_size(text)
    assert parse_size(render_size(size)) == size
