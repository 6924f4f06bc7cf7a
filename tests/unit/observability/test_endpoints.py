"""The server's own pages, as whoever asks them sees them."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import httpx

from objstore.observability.endpoints import NodeEndpoints


async def nothing():
    """Stand in for counters of other processes."""


def test_pages_are_only_read():
    """A form on any web page could send a POST here; it must find nothing that takes one."""
    pages = NodeEndpoints(
        problems=dict,
        notices=dict,
        metrics=SimpleNamespace(exposition=lambda: (b"up 1\n", "text/plain")),
        uptime_s=lambda: 1.25,
        cluster=dict,
        gather=nothing,
    )

    async def ask():
        transport = httpx.ASGITransport(pages.router())
        async with httpx.AsyncClient(transport=transport, base_url="http://h") as client:
            return [
                await client.request(method, "/_/metrics") for method in ("GET", "HEAD", "POST")
            ]

    answers = asyncio.run(ask())
    assert [answer.status_code for answer in answers] == [200, 200, 405]
    assert (answers[0].text, answers[1].text) == ("up 1\n", "")
