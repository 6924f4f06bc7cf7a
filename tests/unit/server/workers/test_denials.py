"""Refusals of several processes in one list."""

from __future__ import annotations

from types import SimpleNamespace

import anyio

from objstore.iam.authorization.denials import DenialLog, Refused
from objstore.model.instant import Instant
from objstore.rpc.router import Router
from objstore.server.workers.denials import gather_from_main, gather_from_nodes, gather_from_workers
from tests.kit.fakes.router_client import RouterClient, router_with


def remembers(times: int) -> DenialLog:
    """Return the list of a process that refused one thing so often."""
    refused = DenialLog(SimpleNamespace(is_key_taken=bool), None)
    kind = ("ann", "s3:GetObject", "box", "nothing allows it")
    refused._tables["signed"][kind] = Refused(*kind, None, Instant(times), times=times)
    return refused


def test_whichever_process_is_asked_tells_of_all() -> None:
    """Whoever looks for a refusal does not know which process answered; while the owner is away there is the own list."""
    main, worker = remembers(1), remembers(2)
    to_main, to_worker = RouterClient(Router()), RouterClient(Router())
    gather_from_workers(to_main.router, main, lambda: [to_worker])
    gather_from_main(to_worker.router, worker, to_main)
    for one in (main, worker):
        assert sorted(found.times for found in anyio.run(one.gather)) == [1, 2]
    to_main.is_connected = False
    assert [found.times for found in anyio.run(worker.gather)] == [2]


def test_whichever_node_is_asked_tells_of_those_that_answer() -> None:
    """Behind a load balancer nobody knows which machine refused him; one that is away must not hide what the others know."""
    asked, other = remembers(1), remembers(2)
    online = RouterClient(router_with(gather_from_nodes, other, []))
    silent = RouterClient(Router())
    silent.address = "node3:9001"
    gather_from_nodes(Router(), asked, [online, silent])
    found = [(one.times, one.silent_node) for one in anyio.run(asked.gather)]
    assert found == [(1, ""), (2, ""), (0, "node3:9001")]
