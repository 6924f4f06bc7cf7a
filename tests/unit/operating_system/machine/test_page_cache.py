"""Reads that use only the page cache, with the C library's function and with the one of `read_into`."""

from __future__ import annotations

import os

import pytest

from objstore.operating_system.machine import PageCacheReader, page_cache
from objstore.operating_system.machine.linux_calls import RWF_NOWAIT
from objstore.operating_system.machine.platforms import C_LIBRARY
from tests.needs import require

FAR = 1 << 32


@pytest.fixture(params=["C library", "read_into"])
def file(request, monkeypatch, tmp_path):
    require("linux-calls")
    function = C_LIBRARY["preadv64v2"] if request.param == "C library" else None
    monkeypatch.setattr(page_cache, "_PREADV2", function)
    # The temporary directory can be on tmpfs, which rejects the flag.
    monkeypatch.setattr(page_cache, "RWF_NOWAIT", 0)
    with (tmp_path / "file").open("w+b", buffering=0) as opened:
        os.pwrite(opened.fileno(), b"abcdef", FAR)
        yield opened


def test_reads_of_different_sizes_share_a_buffer(file):
    reader = PageCacheReader()
    assert reader.read(file.fileno(), 2, FAR + 1) == b"bc"
    assert reader.read(file.fileno(), 6, FAR) == b"abcdef"
    assert reader.read(file.fileno(), 3, FAR + 3) == b"def"


def test_a_short_read_returns_nothing(file):
    assert PageCacheReader().read(file.fileno(), 4, FAR + 3) is None


@pytest.mark.usefixtures("file")
def test_a_read_that_would_wait_returns_nothing(monkeypatch):
    monkeypatch.setattr(page_cache, "RWF_NOWAIT", RWF_NOWAIT)
    reader, writer = os.pipe()
    assert PageCacheReader().read(reader, 1, -1) is None
    os.close(reader)
    os.close(writer)
