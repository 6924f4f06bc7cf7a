"""Signals that come while a server starts."""

from __future__ import annotations

import asyncio
import os
import signal

import pytest

from objstore.server.process import signals as end_signals
from objstore.server.process.signals import ShutdownSignals


def test_a_start_that_cannot_be_undone_is_left(monkeypatch):
    """A directory on a dead network mount may hang for ever; whoever stops the server must not have to kill it."""
    codes = []
    monkeypatch.setattr(end_signals, "UNDO_S", 0)
    before = signal.getsignal(signal.SIGHUP)

    async def start():
        signals, left = ShutdownSignals(), asyncio.Event()
        monkeypatch.setattr(os, "_exit", lambda code: (codes.append(code), left.set()))
        with signals.handling(lambda: None, lambda: None):
            try:
                signal.raise_signal(signal.SIGTERM)
                await asyncio.sleep(20)
            except asyncio.CancelledError:
                await left.wait()  # as if something did not come back
                raise

    try:
        with pytest.raises(asyncio.CancelledError):
            asyncio.run(start())
    finally:
        signal.signal(signal.SIGHUP, before)
    assert codes == [0]
