"""Frames on a stream: few packets, and a limit that both sides keep."""

from __future__ import annotations

import asyncio
import socket

import pytest

from objstore.model.errors import CorruptRecord
from objstore.rpc.frame_stream import FrameStream
from objstore.rpc.frames import Cancel, Request


def test_frames_of_one_moment_leave_together_and_within_the_limit() -> None:
    """Answers to a group commit come in groups; what is larger than the other side takes must never leave."""

    async def scenario():
        ends = [await asyncio.open_connection(sock=end) for end in socket.socketpair()]
        near, far = (FrameStream(*end, frame_bytes_max=100) for end in ends)
        near.send(Cancel(1))
        with pytest.raises(CorruptRecord):
            near.send(Request(2, "m", bytes(100)))
        near.send(Cancel(3))
        assert await far.receive() == [Cancel(1), Cancel(3)]
        await near.end()
        assert await far.receive() == []
        await far.end()

    asyncio.run(scenario())
