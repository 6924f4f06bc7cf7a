"""Commit batching: which commands wait for others, and for how long."""

from __future__ import annotations

import asyncio
from types import SimpleNamespace

import pytest

from objstore.metadata import commit_batching as batching
from objstore.metadata.commit_batching import EXPECTED_MAX, WAIT_MAX_S, CommitBatching


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now=100.0)
    monkeypatch.setattr(batching, "monotonic", lambda: clock.now)
    return clock


def after_commit(clock, answered, *, queued=0, took_s=0.001, commit=print):
    policy = CommitBatching(commit)
    policy.note_started()
    clock.now += took_s
    policy.note_committed(answered, queued)
    return policy


@pytest.mark.parametrize("clients", [1, 2])
def test_batching_with_one_or_two_clients_never_waits(clock, clients):
    policy = after_commit(clock, clients)
    assert policy.is_due(1)
    policy.note_started()
    assert policy.is_due(1)


def test_commit_waits_until_most_clients_of_the_previous_batch_have_submitted_again(clock):
    policy = after_commit(clock, 14, queued=2)
    assert not policy.is_due(12)
    assert policy.is_due(13)
    assert after_commit(clock, 500).is_due(EXPECTED_MAX)


@pytest.mark.parametrize(("took_s", "window_s"), [(0.001, 0.004), (1.0, WAIT_MAX_S)])
def test_batching_delay_scales_with_commit_duration_and_is_bounded(clock, took_s, window_s):
    policy = after_commit(clock, 16, took_s=took_s)
    clock.now += window_s * 0.9
    assert not policy.is_due(1)
    clock.now += window_s * 0.2
    assert policy.is_due(1)


def test_hung_commit_delays_the_next_one_for_a_bounded_time(clock):
    policy = after_commit(clock, 16)
    policy.note_started()
    assert not policy.is_due(1)
    clock.now += batching.IN_FLIGHT_MAX_S * 1.1
    assert policy.is_due(1)


def test_batch_below_the_expected_size_is_committed_after_the_batching_delay(clock):
    async def scenario():
        committed = asyncio.Event()
        after_commit(clock, 16, commit=committed.set).schedule(1)
        assert not committed.is_set()
        await asyncio.wait_for(committed.wait(), 60)

    asyncio.run(scenario())


def test_batch_of_the_expected_size_is_committed_once_without_waiting(clock, monkeypatch):
    monkeypatch.setattr(batching, "WAIT_MAX_S", 3600.0)

    async def scenario():
        commits = []
        policy = after_commit(clock, 4, took_s=1000.0, commit=lambda: commits.append(1))
        for queued in (1, 2):
            policy.schedule(queued)
        await asyncio.sleep(0)
        assert not commits
        for queued in (3, 4):
            policy.schedule(queued)
        await asyncio.sleep(0)
        assert commits == [1]

    asyncio.run(scenario())
