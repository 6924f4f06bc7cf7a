"""Figures of the kinds that network and FUSE filesystems report."""

from __future__ import annotations

import os

import msgspec
import pytest

from objstore.model.limits import GIB
from objstore.operating_system.free_space import UNKNOWN_BYTES
from objstore.storage.free_space_reserve import usage_of

TIB = 1024 * GIB


@pytest.mark.parametrize(
    ("unit", "blocks", "inodes", "free_bytes"),
    [
        pytest.param(0, (0, 0), (0, 0), UNKNOWN_BYTES, id="nothing"),
        pytest.param(0, (2**30, 2**29), (0, 0), 2**38, id="no fragment size"),
        pytest.param(4096, (2**64 - 1, 2**64 - 1), (0, 0), UNKNOWN_BYTES, id="all bits set"),
        pytest.param(4096, (-1, -1), (-1, -1), UNKNOWN_BYTES, id="negative"),
        pytest.param(1, (TIB, 2 * TIB), (0, 0), TIB, id="more free than total"),
        pytest.param(1, (TIB, TIB), (5000, -1), TIB, id="unlimited inodes"),
        pytest.param(1, (TIB, TIB), (5000, 0), TIB, id="only used inodes"),
        # Linux rounds the bytes of an NFS server up to blocks of `wsize`, so that 2**64 - 1 becomes 0.
        pytest.param(2**20, (0, 0), (2**64 - 1, 2**64 - 1), UNKNOWN_BYTES, id="NFS without limits"),
        pytest.param(2**20, (2**43, 2**43 - 9), (0, 0), UNKNOWN_BYTES, id="NFS with 8 EiB"),
        # SMB counts inodes only with its POSIX extensions, and Linux reports an unknown count as 0.
        pytest.param(1024, (2**30, 2**29), (0, 0), TIB // 2, id="SMB"),
        pytest.param(1024, (2**30, 2**29), (0, 9), TIB // 2, id="SMB with only free inodes"),
        pytest.param(1, (58 * TIB, 900 * GIB), (10**9, 10**6), 900 * GIB, id="large share"),
    ],
)
def test_a_drive_with_odd_figures_takes_writes(
    tmp_path, monkeypatch, unit, blocks, inodes, free_bytes
):
    status = os.statvfs_result((512, unit, *blocks, blocks[1], *inodes, inodes[1], 0, 255))
    monkeypatch.setattr(os, "statvfs", lambda _: status)
    usage = usage_of(tmp_path, None)
    assert usage.free_bytes == free_bytes
    assert usage.takes(GIB)
    assert msgspec.msgpack.encode(usage)
