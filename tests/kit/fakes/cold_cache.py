"""A page cache that a test can empty, and a disk whose catalog lookups the test can hold."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from objstore.metadata.sqlite.reader import CatalogReader
from objstore.metadata.sqlite.shared_reader import ACCESS, Borrower
from objstore.operating_system import machine
from objstore.operating_system.machine import page_cache
from objstore.sqlite import cached_reads

__all__ = ["ColdCache"]


class ColdCache:
    """Create it before the catalog files are opened. It works on any filesystem of Linux."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.hits_left = -1
        """How many more pages an attempt finds in the kernel's cache. Negative for all."""
        self.calls: list[tuple[str, Path, object]] = []
        """The calls of `find` and `scan_current` that went to a disk, each with its file, and its key or its start."""
        self.held: Counter[str] = Counter()
        self.holds: Callable[[str, Path], bool] = lambda _name, _path: False
        """Chooses the calls that wait for `release`."""
        self._released = threading.Event()
        self._lock = threading.Lock()
        monkeypatch.setattr(page_cache, "_PREADV2", None)
        monkeypatch.setattr(page_cache, "read_into", self._read_into)
        monkeypatch.setattr(cached_reads, "read_into", self._read_into)
        monkeypatch.setattr(cached_reads, "_AT_ONCE", 1)
        for name, place in (("find", 2), ("scan_current", 1)):
            monkeypatch.setattr(CatalogReader, name, self._watched(name, place))

    def empty(self) -> None:
        self.hits_left = 0

    def release(self) -> None:
        self._released.set()

    def _read_into(self, descriptor: int, buffer: memoryview, offset: int, _flags: int) -> int:
        if not self.hits_left:
            raise BlockingIOError
        self.hits_left -= self.hits_left > 0
        return machine.read_into(descriptor, buffer, offset)

    def _watched(self, name: str, place: int) -> Callable[..., Any]:
        original = getattr(CatalogReader, name)

        def call(reader: CatalogReader, *args: Any, **kwargs: Any) -> Any:
            if isinstance(ACCESS.get(), Borrower):
                self.calls.append((name, reader.path, args[place]))
                if self.holds(name, reader.path):
                    with self._lock:
                        self.held[name] += 1
                    assert self._released.wait(300)
            return original(reader, *args, **kwargs)

        return call
