"""Safety checks that a node can attach only after construction fail if it omits them."""

from __future__ import annotations

import asyncio


def test_a_node_without_propagation_acknowledges_no_change(run, monkeypatch):
    monkeypatch.setattr("objstore.server.node.propagate_from_main", lambda *_: asyncio.sleep(0))

    async def story(web):
        assert (await web.ask("PUT", "/new-bucket")).status == 500

    run(story)
