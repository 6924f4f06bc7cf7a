"""Contention is what the schedulers measure, in any process of any node."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from objstore.jobs.contention import LOAD, Contention, Load
from objstore.rpc.router import Router
from tests.kit.fakes.router_client import RouterClient, router_with


class Store:
    """A coordinator with a worker, and a peer."""

    def __init__(self, monkeypatch):
        self.now_s = 0.0
        monkeypatch.setattr("objstore.jobs.contention.monotonic", lambda: self.now_s)
        self.schedulers = {
            name: SimpleNamespace(busy_s=500.0, waited_s=500.0, charged_s=500.0)
            for name in ("main", "worker", "peer")
        }
        self.worker = RouterClient(Router())
        self.worker.router.register_immediate(LOAD, lambda _: Load.of(self.schedulers["worker"]))
        self.peer = RouterClient(router_with(Contention(self.schedulers["peer"]).register))
        self.contention = Contention(self.schedulers["main"], lambda: [self.worker], [self.peer])

    def after(self, seconds, process="main", **rates):
        self.now_s += seconds
        for name, rate in rates.items():
            vars(self.schedulers[process])[name] += rate * seconds
        return asyncio.run(self.contention.exists())


@pytest.mark.parametrize("process", ["main", "worker", "peer"])
@pytest.mark.parametrize("rates", [{"busy_s": 1.0}, {"waited_s": 5.0}, {"charged_s": 0.5}])
def test_saturating_clients_of_any_process_count_until_they_leave(monkeypatch, process, rates):
    store = Store(monkeypatch)
    assert not store.after(0)
    assert not store.after(2, process, busy_s=0.3, waited_s=0.1, charged_s=0.02)
    assert store.after(2, process, **rates)
    assert not store.after(1)


def test_requests_that_healing_itself_has_stretched_end_the_pause_soon(monkeypatch):
    store = Store(monkeypatch)
    store.after(0)
    assert store.after(1, busy_s=1.0)
    assert not store.after(0.15, busy_s=0.1)


def test_a_peer_that_cannot_tell_counts_only_while_it_is_connected(monkeypatch):
    store = Store(monkeypatch)
    store.peer.router = Router()
    assert store.after(1)
    store.peer.is_connected = False
    assert not store.after(1)
