"""One path of the S3 port leads to the admin API, and loads it; all others must not wait for it."""

from __future__ import annotations

import asyncio
import subprocess
import sys

from objstore.server.console.lazy import AdminApiRouter, ConsoleApps, LazyConsole


def test_a_start_imports_neither_starlette_nor_the_console() -> None:
    """They are loaded in the background once the server is ready."""
    program = (
        "import sys, objstore.server.serve, objstore.server.node, objstore.server.backends.cluster; "
        "print(*sys.modules)"
    )
    modules = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert not {"starlette", "objstore.console.app"} & set(modules)


def test_health_is_told_without_the_admin_api() -> None:
    """A probe that waits for imports ends a server that is well."""
    asked, made = [], []

    def named(name):
        async def app(scope, _receive, _send):
            asked.append((name, scope["raw_path"]))

        return app

    def make():
        made.append(1)
        return ConsoleApps(named("console"), named("api"))

    async def story():
        console = LazyConsole()
        door = AdminApiRouter(named("pages"), console)
        for path in (b"/_/health/live", b"/_/api/v1/buckets"):
            await door({"raw_path": path}, None, None)  # the node still opens
        console.make = make
        await door({"raw_path": b"/_/metrics"}, None, None)
        assert made == []
        for _ in range(2):
            await door({"raw_path": b"/_/api/v1/buckets"}, None, None)

    asyncio.run(story())
    assert made == [1]
    assert [name for name, _ in asked] == ["pages", "pages", "pages", "api", "api"]
