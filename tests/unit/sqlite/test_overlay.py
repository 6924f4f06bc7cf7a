"""Views of databases, whose sparse files must never be read past SQLite."""

from __future__ import annotations

from contextlib import closing

import pytest

from objstore.metadata.sqlite.file import open_catalog_reader, open_catalog_writer
from objstore.metadata.sqlite.shared_reader import SharedReader
from objstore.sqlite.cached_reads import cached_vfs
from objstore.sqlite.direct_page_reads import PageFile
from objstore.sqlite.overlay import overlaid, overlay
from tests.kit.fakes.cold_cache import ColdCache
from tests.needs import require


@pytest.fixture
def original(tmp_path):
    require("descriptors")
    path = tmp_path / "drive" / "catalog.sqlite"
    path.parent.mkdir()
    with closing(open_catalog_writer(path)) as writer:
        writer.pragma("wal_checkpoint", "TRUNCATE")
    with overlay(path.parent, tmp_path / "views"):
        yield path


def test_lookups_read_a_view_on_a_filesystem_that_knows_its_cache(original, monkeypatch):
    ColdCache(monkeypatch)
    with closing(SharedReader(overlaid(original))):
        assert cached_vfs(overlaid(original)) is None
        assert cached_vfs(original) is None


def test_scans_do_not_read_the_pages_of_a_view_directly(original):
    with closing(open_catalog_reader(original)) as connection:
        assert not PageFile().attach(connection)
