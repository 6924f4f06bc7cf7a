"""Calls that no caller awaits still have an owner."""

from __future__ import annotations

import asyncio

from structlog.testing import capture_logs

from objstore.metadata.nodes.background_calls import BackgroundCalls
from objstore.model.errors import Unavailable


def test_only_unexpected_errors_are_logged_and_closing_cancels_the_rest():
    async def fail(error):
        raise error

    async def scenario():
        calls = BackgroundCalls()
        hanging = calls.start(asyncio.Event().wait())
        await asyncio.wait([calls.start(fail(error)) for error in (Unavailable(), KeyError())])
        await calls.close()
        late = calls.start(asyncio.Event().wait())
        await asyncio.wait([late])
        assert (hanging.cancelled(), late.cancelled(), len(calls)) == (True, True, 0)

    with capture_logs() as logs:
        asyncio.run(scenario())
    assert [type(entry["exc_info"]) for entry in logs] == [KeyError]
