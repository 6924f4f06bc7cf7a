"""Fixtures for a catalog file, its write connection and its WAL limiter."""

from __future__ import annotations

from contextlib import closing

import pytest

from objstore.metadata.sqlite.file import open_catalog_writer
from objstore.metadata.sqlite.wal_limiter import WalLimiter
from objstore.observability.catalog_stats import CatalogStats
from objstore.sqlite.ballast import BallastFile
from objstore.sqlite.free_pages import FreePages


@pytest.fixture
def path(tmp_path):
    return tmp_path / "catalog.sqlite"


@pytest.fixture
def connection(path):
    with closing(open_catalog_writer(path)) as connection:
        yield connection


@pytest.fixture
def wal(path, connection):
    return WalLimiter(connection, CatalogStats(), BallastFile(path, 0), FreePages(connection, path))
