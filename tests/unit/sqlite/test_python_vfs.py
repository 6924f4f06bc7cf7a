"""Databases below a symbolic link, opened through each VFS that is written in Python."""

from __future__ import annotations

from contextlib import closing

import pytest

from objstore.metadata.sqlite.file import open_catalog_reader, open_catalog_writer
from objstore.sqlite.cached_reads import cached_vfs
from objstore.sqlite.prefetch import prefetching_vfs
from tests.kit.fakes.cold_cache import ColdCache
from tests.needs import require


@pytest.fixture
def linked(tmp_path):
    require("descriptors")
    (tmp_path / "drive").mkdir()
    (tmp_path / "link").symlink_to(tmp_path / "drive")
    path = tmp_path / "link" / "catalog.sqlite"
    with closing(open_catalog_writer(path)):
        yield path


def test_cached_reads(linked, monkeypatch):
    ColdCache(monkeypatch)
    vfs = cached_vfs(linked)
    with closing(open_catalog_reader(linked, vfs=vfs.name)) as reader:
        assert reader.pragma("quick_check") == "ok"


def test_prefetching_reads(linked):
    with closing(open_catalog_reader(linked, vfs=prefetching_vfs(linked))) as reader:
        assert reader.pragma("quick_check") == "ok"
