"""The pool of aligned buffers: alignment, reuse and the lifetime of views."""

from __future__ import annotations

import ctypes
import sys
import threading
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from objstore.model.errors import InvariantError
from objstore.model.limits import KIB, MIB
from objstore.storage.aligned import ALIGNMENT_BYTES, AlignedBuffers, is_aligned


def address(view):
    return ctypes.addressof(ctypes.c_char.from_buffer(view))


@pytest.mark.parametrize("size", [1, 4096, 64 * KIB, 64 * KIB + 1, MIB, 2 * MIB, 8 * MIB])
def test_buffer_is_aligned_and_has_the_requested_size(size):
    """Direct I/O requires that."""
    view = AlignedBuffers(arena_bytes=MIB).take(size)
    assert len(view) == size
    assert address(view) % ALIGNMENT_BYTES == 0
    view[-1] = 1


def test_buffer_is_reused_after_its_last_reference_is_dropped():
    """Fresh pages cost more than the copy into them."""
    buffers = AlignedBuffers(arena_bytes=MIB)
    first = buffers.take(100_000)
    place = address(first)
    second = buffers.take(100_000)
    assert address(second) != place
    del first
    assert address(buffers.take(90_000)) == place


@pytest.mark.parametrize("left_out", [0, 1])
def test_buffer_is_not_reused_while_any_view_of_it_exists(monkeypatch, left_out):
    """A hung drive or a slow client still needs the bytes. Reference counts differ between interpreters, so they must not
    decide.
    """
    counted = sys.getrefcount
    monkeypatch.setattr(sys, "getrefcount", lambda thing: counted(thing) - 1 - left_out)
    buffers = AlignedBuffers(arena_bytes=MIB)
    first = buffers.take(100_000)
    place = address(first)
    views = [first[50_000:60_000].toreadonly(), first.cast("B")[1:], memoryview(first)]
    del first
    while views:
        assert address(buffers.take(100_000)) != place
        views.pop()
    taken = [buffers.take(100_000), buffers.take(100_000)]
    assert place in map(address, taken)


def test_adjacent_freed_buffers_serve_a_larger_request():
    buffers = AlignedBuffers(arena_bytes=512 * KIB)
    small = [buffers.take(1) for _ in range(8)]
    place = address(small[2])
    del small[2:6]
    assert address(buffers.take(256 * KIB)) == place


@given(st.lists(st.tuples(st.integers(1, 600 * KIB), st.integers(0, 9)), max_size=30))
def test_buffers_in_use_never_overlap(steps):
    """Also when the arena is full, or smaller than the buffer."""
    buffers, held = AlignedBuffers(arena_bytes=512 * KIB), {}
    for size, slot in steps:
        held[slot] = buffers.take(size)
        spans = sorted((address(view), len(view)) for view in held.values())
        assert all(start + length <= after for (start, length), (after, _) in pairwise(spans))


def test_concurrent_threads_never_share_a_buffer():
    """Drive threads that shared a buffer would return each other's data."""
    buffers = AlignedBuffers(arena_bytes=MIB)
    mixed = []

    def work(number):
        for _ in range(2_000):
            view = buffers.take(8)
            view[:] = bytes([number]) * 8
            if bytes(view) != bytes([number]) * 8:
                mixed.append(number)

    threads = [threading.Thread(target=work, args=(number,)) for number in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert not mixed


def test_buffer_qualifies_for_direct_io_only_if_page_aligned_writable_and_at_least_one_page():
    """Other buffers are written through the page cache."""
    view = AlignedBuffers(arena_bytes=MIB).take(3 * ALIGNMENT_BYTES)
    assert is_aligned(view)
    assert is_aligned(view[ALIGNMENT_BYTES : ALIGNMENT_BYTES + 4097])
    assert not is_aligned(view[1:])
    assert not is_aligned(view[:100])
    assert not is_aligned(view.toreadonly())
    assert not is_aligned(bytes(view))


def test_empty_buffer_request_raises():
    with pytest.raises(InvariantError):
        AlignedBuffers(arena_bytes=MIB).take(0)
