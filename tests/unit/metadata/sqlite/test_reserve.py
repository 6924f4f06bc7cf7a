"""What a drive keeps free is for deletes."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from objstore.metadata.sqlite import reserve
from objstore.metadata.sqlite.reserve import CHECK_INTERVAL_BYTES, Reserve
from objstore.storage.headroom import usage_of


@pytest.fixture
def looks(monkeypatch):
    """Count the looks at the drive, and let no time pass between them."""
    made = []
    monkeypatch.setattr(reserve, "usage_of", lambda *given: made.append(given) or usage_of(*given))
    monkeypatch.setattr(reserve, "monotonic", lambda: 0.0)
    return made


def test_what_the_file_still_takes_and_what_is_free_in_it_count(tmp_path):
    """A WAL that is not in the file yet needs room; deleted rows leave some, also where no filesystem takes it back."""
    free_bytes = usage_of(tmp_path, 0).free_bytes
    for growth_bytes, is_reached in ((0, False), (free_bytes, True), (-free_bytes, False)):
        wal = SimpleNamespace(growth_bytes=growth_bytes)
        assert Reserve(tmp_path, free_bytes // 2, wal).is_reached(0) is is_reached


def test_small_filesystems_are_looked_at_often_enough(tmp_path, looks):
    """They are full within half a second; but not each request asks."""
    own = Reserve(tmp_path, 0, SimpleNamespace(growth_bytes=0))
    for _ in range(400):
        assert not own.is_reached(CHECK_INTERVAL_BYTES // 100)
    assert 4 <= len(looks) <= 5


def test_a_drive_that_cannot_be_asked_is_not_full(tmp_path):
    """Whoever writes meets its fault."""
    assert not Reserve(tmp_path / "gone", 0, SimpleNamespace(growth_bytes=0)).is_reached(0)
