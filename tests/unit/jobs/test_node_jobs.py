"""What the jobs of a node say of themselves."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from objstore.jobs.node_jobs import NodeJobs
from objstore.observability.metrics import Metrics


@pytest.mark.parametrize(
    ("is_moved", "to_align", "is_in_place"), [(True, 0, 1), (True, 1, 0), (False, 0, 0)]
)
def test_a_store_is_not_in_place_before_its_catalogue_is(is_moved, to_align, is_in_place) -> None:
    """People wait for it before they take away the directory that had everything."""
    metrics, mover = Metrics(), SimpleNamespace(is_done=is_moved, moved_bytes=0)
    metrics.show("objstore_metadata_partitions_to_align", lambda: to_align)
    NodeJobs(*[SimpleNamespace()] * 5, mover).show(metrics)
    assert metrics.number("objstore_data_in_place") == is_in_place
