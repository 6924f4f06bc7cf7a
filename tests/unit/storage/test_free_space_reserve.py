"""The free-space reserve for drives of different sizes."""

from __future__ import annotations

import pytest

from objstore.model.limits import GIB, MIB
from objstore.storage.drive import DriveUsage
from objstore.storage.free_space_reserve import default_reserve_bytes, usage_of


@pytest.mark.parametrize(
    ("total", "reserve"),
    [(64 * MIB, 64 * MIB // 10), (20 * GIB, 1 * GIB), (1000 * GIB, 20 * GIB)],
)
def test_default_free_space_reserve_scales_with_the_filesystem_size(total, reserve):
    """10% of a small filesystem, 1 GiB of a medium one, 2% of a large one."""
    assert default_reserve_bytes(total) == reserve


def test_write_is_rejected_when_only_reserved_inodes_or_bytes_are_left():
    """Many small objects use up the inodes first."""
    usage = DriveUsage(1000, 900, 10, 100, 1, 1)
    assert not usage.takes(1)
    assert DriveUsage(1000, 900, 10, 100, 2, 1).takes(1)
    assert DriveUsage(1000, 900, 10, 0, 0, 0).takes(890)
    assert not DriveUsage(1000, 900, 10, 0, 0, 0).takes(891)


def test_configured_free_space_reserve_overrides_the_default(tmp_path):
    assert usage_of(tmp_path, 5).reserve_bytes == 5
    usage = usage_of(tmp_path, None)
    assert usage.reserve_bytes == default_reserve_bytes(usage.total_bytes)
