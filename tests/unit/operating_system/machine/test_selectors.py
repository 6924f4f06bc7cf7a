"""The selector that lets the event loop watch more sockets than `select` accepts on Windows."""

from __future__ import annotations

import selectors
import socket
from contextlib import ExitStack

import pytest

from objstore.operating_system.machine.selectors import BatchSelector


@pytest.mark.parametrize("count", [1, 3, 4, 10])
def test_every_batch_is_watched(monkeypatch, count):
    monkeypatch.setattr("objstore.operating_system.machine.selectors._BATCH", 3)
    with ExitStack() as stack:
        selector = stack.enter_context(BatchSelector())
        pairs = [[*map(stack.enter_context, socket.socketpair())] for _ in range(count)]
        for ours, _ in pairs:
            selector.register(ours, selectors.EVENT_READ)
        assert selector.select(0) == selector.select(0.02) == []
        for ours, theirs in pairs:
            theirs.send(b"x")
            assert [key.fileobj for key, _ in selector.select()] == [ours]
            ours.recv(1)
        for ours, _ in pairs:
            selector.modify(ours, selectors.EVENT_WRITE)
        assert len(selector.select()) == count
