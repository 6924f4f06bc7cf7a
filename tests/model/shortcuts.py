"""Patches that remove waits and idle work from the model test. They change no decision of the product."""

from __future__ import annotations

import asyncio
import os
import time

import pytest
from hypothesis.internal.conjecture import providers

from objstore.cli import scrub
from objstore.jobs.job import Job

_INTERVALS_S = {
    "objstore.cli.scrub._POLL_S": 0.01,
    "objstore.jobs.buckets.compress.CompressionJob.interval_s": 0.05,
    # A request wakes these two only if the coordinator serves it.
    "objstore.integrity.scrub.service._Scrubber.interval_s": 0.25,
    "objstore.integrity.scrub.service._DamageSearch.interval_s": 0.5,
    "objstore.jobs.healing.rebalance._POLL_S": 0.1,
    "objstore.jobs.healing.rebuild._IDLE_S": 0.25,
    "objstore.jobs.events.change_log._SAVE_S": 0.1,
    "objstore.jobs.runner._ROLE_POLL_S": 0.1,
    "objstore.metadata.replicas.leaders_and_voters.leader_balance.STEADY_S_MAX": 1.0,
}
_SCRUB_WAIT_S = 5.0


def take_shortcuts(patch: pytest.MonkeyPatch, log: list[dict]) -> None:
    for name, seconds in _INTERVALS_S.items():
        patch.setattr(name, seconds)
    patch.setattr(os, "sync", lambda: None)  # A backup would wait for every disk of the machine.
    patch.setattr("objstore.integrity.scrub.throttle.pause_after", lambda *_, **__: 0.0)
    patch.setattr(Job, "throttle", lambda job, *_, **__: job.pause(0))
    # Hypothesis would parse the whole product for constants to try. The rules draw only from small, fixed sets.
    constants = providers.Constants()
    patch.setattr(providers, "_get_local_constants", lambda: constants)
    _poll_after_scrub(patch, log)


def _poll_after_scrub(patch: pytest.MonkeyPatch, log: list[dict]) -> None:
    """Let `scrub --wait` watch the log before it polls, because its requests would take turns with the pass."""
    poll = scrub._wait

    def has_ended(number: int) -> bool:
        return any(one["event"] == "scrub_ended" and one["number"] == number for one in log)

    async def wait(client, status):
        deadline = time.monotonic() + _SCRUB_WAIT_S
        while status.current and time.monotonic() < deadline:
            if has_ended(status.current.number):
                break
            await asyncio.sleep(0.02)
        return await poll(client, status)

    patch.setattr(scrub, "_wait", wait)
