"""Writes under way in several processes count for one quota."""

from __future__ import annotations

import anyio

from objstore.model.names import CanonicalId
from objstore.server.workers.quota_announcements import AnnouncedWrites, register_announcements
from objstore.service.quotas.writes_in_flight import WritesInFlight
from tests.kit.fakes.router_client import RouterClient, router_with

ANN = CanonicalId("a" * 64)


def test_each_process_counts_what_the_others_have_begun() -> None:
    """Two that look at the same moment must not both find room for one; what a dead worker has begun takes none."""

    async def story() -> None:
        owned = WritesInFlight(ask_others=None)
        main = RouterClient(router_with(register_announcements, owned))
        one, two = (AnnouncedWrites(main, name) for name in ("w-1", "w-10"))
        assert await owned.begin(ANN, "1", 5) == (0, 0)
        assert await one.begin(ANN, "1", 10) == (5, 1)
        assert await two.begin(ANN, "1", 20) == (15, 2)
        assert await two.begin(CanonicalId("b" * 64), "2", 1) == (0, 0)
        await one.end(ANN, "1")
        await one.end(ANN, "never begun")
        assert await one.begin(ANN, "2", 40) == (25, 2)
        owned.forget("w-1")
        assert await owned.begin(ANN, "2", 0) == (25, 2)

    anyio.run(story)
