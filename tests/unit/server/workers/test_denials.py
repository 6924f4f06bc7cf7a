"""Refusals of several processes in one list."""

from __future__ import annotations

from types import SimpleNamespace

import anyio
import msgspec

from objstore.model.errors import Unavailable
from objstore.model.instant import Instant
from objstore.server.workers.denials import (
    DenialEndpoint,
    ask_owner,
    gather_from_nodes,
    gather_from_workers,
)
from objstore.service.iam.denials import DenialLog, Refused


def remembers(times: int) -> DenialLog:
    """Return the list of a process that refused one thing so often."""
    refused = DenialLog(None, None)
    kind = ("ann", "s3:GetObject", "box", "nothing allows it")
    refused._kinds[kind] = Refused(*kind, None, Instant(times), times=times)
    return refused


def test_whichever_process_is_asked_tells_of_all() -> None:
    """Whoever looks for a refusal does not know which process answered; while the owner is away there is the own list."""
    owner, worker = remembers(1), remembers(2)
    is_away = False

    async def ask_workers(_method):
        return [msgspec.msgpack.encode(worker.own())]

    async def call(method, body, *, deadline_s):
        if is_away:
            raise Unavailable("gone")
        return await DenialEndpoint(owner).methods[method](body)

    gather_from_workers(owner, SimpleNamespace(ask=ask_workers))
    ask_owner(worker, SimpleNamespace(call=call))
    for one in (owner, worker):
        assert sorted(found.times for found in anyio.run(one.gather)) == [1, 2]
    is_away = True
    assert [found.times for found in anyio.run(worker.gather)] == [2]


def test_whichever_node_is_asked_tells_of_those_that_answer() -> None:
    """Behind a load balancer nobody knows which machine refused him; one that is away must not hide what the others know."""
    asked, other = remembers(1), remembers(2)
    methods = gather_from_nodes(other, [])

    async def call(method, body, *, deadline_s):
        return await methods[method](body)

    async def fail(*_, **__):
        raise Unavailable("gone")

    gather_from_nodes(asked, [SimpleNamespace(call=call), SimpleNamespace(call=fail)])
    assert [found.times for found in anyio.run(asked.gather)] == [1, 2]
