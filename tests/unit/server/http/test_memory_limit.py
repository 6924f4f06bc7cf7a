"""How many uploads fit into the memory that a container may use."""

from __future__ import annotations

import asyncio

from objstore.config.settings import build_settings
from objstore.server.http.memory_limit import MIB, _Limited, uploads_at_once


def test_processes_share_what_there_is():
    """Each has its own needs, and the limit is that of all together."""
    assert uploads_at_once(build_settings({}), 256 * MIB, 4 * MIB) == 10
    assert uploads_at_once(build_settings({"workers": 2}), 512 * MIB, 4 * MIB) == 10
    assert uploads_at_once(build_settings({}), 64 * MIB, 4 * MIB) == 2


def test_uploads_wait_for_their_turn_and_others_do_not():
    """32 uploads at once ended a container of 256 MiB; one that waits costs nothing, for its body stays with the client."""

    async def scenario():
        begun, free = [], asyncio.Event()

        async def app(scope, _receive, _send):
            begun.append(scope["path"])
            await free.wait()

        async def ask(path, method="PUT", **headers):
            told = []

            async def send(message):
                told.append(message.get("status"))

            pairs = [(name.replace("_", "-").encode(), text) for name, text in headers.items()]
            await limited({"method": method, "path": path, "headers": pairs}, None, send)
            return told[:1]

        limited = _Limited(app, lambda: 1, retry_timeout_s=0.01)
        async with asyncio.TaskGroup() as group:
            group.create_task(ask("first", content_length=b"20000000"))
            group.create_task(ask("small", content_length=b"10"))
            group.create_task(ask("read", "GET"))
            late = group.create_task(ask("second", transfer_encoding=b"chunked"))
            assert await late == [503]
            free.set()
        assert sorted(begun) == ["first", "read", "small"]
        assert await ask("third", content_length=b"20000000") == []
        assert begun[-1] == "third"

    asyncio.run(scenario())
