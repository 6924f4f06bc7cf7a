"""Error logging and cancellation of background calls."""

from __future__ import annotations

import asyncio

from structlog.testing import capture_logs

from objstore.metadata.cluster_catalog.background_calls import BackgroundCalls
from objstore.model.errors import Unavailable


def test_background_calls_log_only_unexpected_errors_and_are_cancelled_on_close():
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
