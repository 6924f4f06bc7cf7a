"""The bindings of ISA-L."""

from __future__ import annotations

import inspect

from objstore.model.objects import Scheme
from objstore.replication.isal import combine


def test_shards_are_released_even_if_the_frame_of_the_call_stays_alive():
    """The garbage collector of Python 3.11 crashes on a cycle with a memoryview that is still exported."""
    frames, shards = [], [memoryview(bytes(64)), memoryview(bytes(64))]

    def take(size):
        frames.extend(inspect.stack(0)[1:3])
        return bytearray(size)

    assert combine(Scheme(2, 1), (0, 1), (2,), shards, take) == [bytes(64)]
    for shard in shards:
        shard.release()  # Raises `BufferError` for an exported view.
