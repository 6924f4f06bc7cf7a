"""How many uploads fit into the memory that a container may use."""

from __future__ import annotations

import asyncio

import pytest

from objstore.config.settings import build_settings
from objstore.server.http.memory_limit import MIB, _Limited, memory_limit, uploads_at_once


@pytest.mark.parametrize(
    ("own", "files", "limit"),
    [
        ("0::/\n", {"memory.max": "268435456\n"}, 256 * MIB),
        ("0::/a/b\n", {"a/b/memory.max": "max\n", "a/memory.max": "1048576\n"}, MIB),
        ("0::/\n", {"memory.max": "max\n"}, None),
        ("4:memory:/docker/1\n0::/\n", {"memory/memory.limit_in_bytes": "2097152\n"}, 2 * MIB),
        ("4:memory:/\n", {"memory/memory.limit_in_bytes": "9223372036854771712\n"}, None),
    ],
)
def test_the_limit_is_found_in_both_versions_of_control_groups(tmp_path, own, files, limit):
    """A container sees its own group as the top one; a service of systemd is some levels below."""
    (tmp_path / "own").write_text(own, encoding="ascii")
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text, encoding="ascii")
    assert memory_limit(tmp_path, tmp_path / "own") == limit
    assert memory_limit(tmp_path, tmp_path / "none") is None


def test_processes_share_what_there_is():
    """Each has its own needs, and the limit is that of all together."""
    assert uploads_at_once(build_settings({}), 256 * MIB) == 10
    assert uploads_at_once(build_settings({"workers": 2}), 512 * MIB) == 10
    assert uploads_at_once(build_settings({}), 64 * MIB) == 2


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

        limited = _Limited(app, 1, retry_timeout_s=0.01)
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
