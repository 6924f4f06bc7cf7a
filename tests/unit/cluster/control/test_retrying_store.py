"""Startup retries while the control store has no quorum."""

from __future__ import annotations

import asyncio

import pytest

from objstore.cluster.control import retrying_store as patient_store
from objstore.cluster.control.retrying_store import RetryingControlStore
from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.model.errors import OtherCluster, Unavailable


class Away:
    """Lets a number of calls fail before each that succeeds."""

    def __init__(self, control, error):
        self.revision, self.list, self.watch = control.revision, control.list, control.watch
        self._control = control
        self._error = error
        self.calls = 0

    def __getattr__(self, name):
        async def call(*arguments, **fields):
            self.calls += 1
            if self.calls % 3:
                raise self._error
            return await getattr(self._control, name)(*arguments, **fields)

        return call


def test_write_is_retried_while_the_control_store_is_unavailable(tmp_path, monkeypatch):
    """Otherwise a node would exit when several machines start after a power failure."""
    monkeypatch.setattr(patient_store, "RETRY_S", 0.0)

    async def scenario():
        async with SqliteControlStore.open(tmp_path / "control.sqlite") as control:
            patient = RetryingControlStore(Away(control, Unavailable("no majority")))
            assert await patient.put("key", b"value", expected_revision=0)
            assert (await patient.get("key")).value == b"value"
            assert await patient.delete("key")
            stranger = RetryingControlStore(Away(control, OtherCluster("another one")))
            with pytest.raises(OtherCluster):
                await stranger.get("key")

    asyncio.run(scenario())
