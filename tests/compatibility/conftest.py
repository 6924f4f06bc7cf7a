"""Fixtures of the compatibility tests."""

from __future__ import annotations

import pytest

from tests.kit.machines.mixed_cluster import MixedCluster, extract_release
from tests.needs import require


@pytest.fixture(scope="module")
def current_cluster(tmp_path_factory):
    """Three nodes that run the current code."""
    require("etcd")
    with MixedCluster(tmp_path_factory.mktemp("cluster")) as cluster:
        cluster.start_all()
        yield cluster


@pytest.fixture(scope="session")
def release(tmp_path_factory):
    """A directory with the `objstore` package of fadf873, to pass to `MixedCluster`."""
    require("release")
    return extract_release(tmp_path_factory.mktemp("release"))
