"""The free-space check of an unreplicated catalog."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from objstore.metadata.sqlite import free_space_check as reserve
from objstore.metadata.sqlite.free_space_check import CHECK_INTERVAL_BYTES, Reserve
from objstore.storage.free_space_reserve import usage_of


@pytest.fixture
def looks(monkeypatch):
    """Record the free-space measurements, with the clock stopped."""
    made = []
    monkeypatch.setattr(reserve, "usage_of", lambda *given: made.append(given) or usage_of(*given))
    monkeypatch.setattr(reserve, "monotonic", lambda: 0.0)
    return made


def test_free_space_check_accounts_for_pending_wal_pages_and_reusable_database_pages(tmp_path):
    """A checkpoint needs space, and deleted rows free some even if the filesystem cannot reclaim it."""
    free_bytes = usage_of(tmp_path, 0).free_bytes
    for growth_bytes, is_reached in ((0, False), (free_bytes, True), (-free_bytes, False)):
        wal = SimpleNamespace(growth_bytes=growth_bytes)
        assert Reserve(tmp_path, free_bytes // 2, wal).is_reached(0) is is_reached


def test_free_space_is_measured_again_only_after_a_fixed_number_of_bytes_is_written(
    tmp_path, looks
):
    """A small filesystem can fill within half a second, but not every request may call `statvfs`."""
    own = Reserve(tmp_path, 0, SimpleNamespace(growth_bytes=0))
    for _ in range(400):
        assert not own.is_reached(CHECK_INTERVAL_BYTES // 100)
    assert 4 <= len(looks) <= 5


def test_drive_is_not_treated_as_full_if_measuring_its_free_space_fails(tmp_path):
    """The write reports the error."""
    assert not Reserve(tmp_path / "gone", 0, SimpleNamespace(growth_bytes=0)).is_reached(0)
