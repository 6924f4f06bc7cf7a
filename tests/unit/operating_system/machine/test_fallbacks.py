"""What differs between machines; `tests/e2e/test_other_machines.py` shows that the store works without it."""

from __future__ import annotations

import errno
import mmap
import os

import pytest

from objstore.operating_system import machine


@pytest.mark.parametrize(
    "missing", ["tempfile.tempdir", "objstore.operating_system.machine.memory.MEMORY_FOLDER"]
)
def test_memory_for_children_needs_no_call_of_its_own(monkeypatch, tmp_path, missing):
    """A container's rules may refuse the call that the interpreter has, and a read-only container has no /tmp."""
    monkeypatch.setattr(missing, str(tmp_path / "missing"))

    def refuse(*_):
        raise PermissionError

    monkeypatch.setattr(os, "memfd_create", refuse, raising=False)
    descriptor = machine.shared_memory(4096)
    with mmap.mmap(descriptor, 4096) as one, mmap.mmap(descriptor, 4096) as other:
        one[0] = 7
        assert other[0] == 7
    assert os.fstat(descriptor).st_nlink == 0, "nothing is left behind"
    os.close(descriptor)


@pytest.mark.parametrize("code", [errno.EOPNOTSUPP, errno.ENOSPC])
def test_only_a_full_drive_has_no_room(tmp_path, monkeypatch, code):
    """Musl says that a filesystem cannot reserve room; taken for a fault it would refuse every upload."""

    def refuse(*_):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(os, "posix_fallocate", refuse)
    with (tmp_path / "f").open("wb") as file:
        if code == errno.ENOSPC:
            with pytest.raises(OSError, match="No space"):
                machine.reserve(file.fileno(), 4096)
        else:
            assert not machine.reserve(file.fileno(), 4096)
