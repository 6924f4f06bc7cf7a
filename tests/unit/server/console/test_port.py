"""The console's port never keeps a server from serving S3."""

from __future__ import annotations

import asyncio
import http.client
import socket

import pytest

from objstore.config.settings import ListenSettings
from objstore.server.console import port as console_port
from objstore.server.console.lazy import ConsoleApps, LazyConsole
from objstore.server.console.port import ConsolePort


@pytest.fixture(autouse=True)
def page(monkeypatch) -> None:
    """Have something to serve, whatever is in this checkout."""
    monkeypatch.setattr(console_port, "has_page", lambda: True)


def test_of_two_servers_with_the_default_the_second_says_why_it_has_no_console() -> None:
    """Both ran before there was a console, each on its own port of S3: they still have to."""
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        port = ConsolePort(ListenSettings(console_address=address))
    assert port.address == ""
    (notice,) = port.notices
    assert address in notice
    assert "--console-address" in notice
    assert asyncio.run(port.drain(0)) == 0


def test_an_empty_address_opens_nothing(monkeypatch) -> None:
    """Whoever wants no console has no port to guard; neither has an installation without the page."""
    assert ConsolePort(ListenSettings(console_address="")).address == ""
    monkeypatch.setattr(console_port, "has_page", lambda: False)
    port = ConsolePort(ListenSettings(console_address="127.0.0.1:0"))
    assert (port.address, port.notices) == ("", ())


def test_the_application_is_made_when_somebody_asks_and_once() -> None:
    """No start waits for what only a browser needs; those who come together wait for the same one."""
    made = []

    async def app(_scope, _receive, send):
        await send({"type": "http.response.start", "status": 204, "headers": []})
        await send({"type": "http.response.body", "body": b""})

    def make():
        made.append(1)
        return ConsoleApps(app, app)

    async def story():
        port = ConsolePort(ListenSettings(console_address="127.0.0.1:0"))
        await port.start(LazyConsole(make), None)
        assert made == []

        def ask():
            connection = http.client.HTTPConnection(port.address, timeout=60)
            connection.request("GET", "/")
            status = connection.getresponse().status
            connection.close()
            return status

        found = await asyncio.gather(*(asyncio.to_thread(ask) for _ in range(3)))
        assert found == [204] * 3
        assert await port.drain(0) == 0

    asyncio.run(story())
    assert made == [1]
