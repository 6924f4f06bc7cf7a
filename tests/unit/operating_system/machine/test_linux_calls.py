"""The calls that replace those which conda-forge's builds of Python lack."""

from __future__ import annotations

import errno
import os
import select
import subprocess
import sys

import pytest

from objstore.operating_system.machine import linux_calls
from tests.needs import require


@pytest.fixture(autouse=True)
def _linux():
    require("linux-calls")


def test_a_read_fills_only_its_part_of_a_buffer_and_releases_it(tmp_path):
    buffer = bytearray(b"......")
    with (tmp_path / "file").open("w+b", buffering=0) as file:
        os.pwrite(file.fileno(), b"abcdef", 1 << 32)
        with memoryview(buffer) as whole:
            assert linux_calls.preadv2(file.fileno(), whole[1:4], (1 << 32) + 2, 0) == 3
            assert linux_calls.preadv2(file.fileno(), whole[:0], 0, 0) == 0
    buffer.extend(b"!")
    assert buffer == b".cde..!"


def test_a_read_that_would_wait_fails_at_once():
    reader, writer = os.pipe()
    # Kernels before 6.4 do not support the flag for pipes.
    with pytest.raises(
        OSError, check=lambda error: error.errno in {errno.EAGAIN, errno.EOPNOTSUPP}
    ):
        linux_calls.preadv2(reader, memoryview(bytearray(1)), -1, linux_calls.RWF_NOWAIT)
    os.close(reader)
    os.close(writer)


def test_the_descriptor_of_a_process_is_readable_once_it_exits():
    with subprocess.Popen([sys.executable, "-c", "input()"], stdin=subprocess.PIPE) as child:
        descriptor = linux_calls.pidfd_open(child.pid)
        assert not select.select([descriptor], [], [], 0)[0]
        child.communicate(b"\n")
    assert select.select([descriptor], [], [], 0)[0]
    os.close(descriptor)
    with pytest.raises(ProcessLookupError):
        linux_calls.pidfd_open(child.pid)
