"""Work in a folder whose drive hangs."""

from __future__ import annotations

import asyncio
from threading import Event

import pytest

from objstore.cluster.folder_io import in_folder


def test_abandoned_work_never_begins_or_is_undone_before_later_work(tmp_path):
    entered, released, done = Event(), Event(), []

    def hang():
        entered.set()
        released.wait()
        return "undone"

    async def scenario():
        hung = asyncio.get_running_loop().create_task(in_folder(tmp_path, hang, undo=done.append))
        try:
            await asyncio.to_thread(entered.wait)
            for _ in range(200):
                with pytest.raises(TimeoutError, match="drive hangs"):
                    await in_folder(tmp_path, lambda: done.append("begun"), limit_s=0.05)
            assert await in_folder(tmp_path / "other", lambda: 1) == 1
            hung.cancel()
            await asyncio.wait([hung])
        finally:
            released.set()
        assert await in_folder(tmp_path, done.copy, limit_s=600) == ["undone"]

    asyncio.run(scenario())
