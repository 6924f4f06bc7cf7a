"""Checks of a target on an administrator's request."""

from __future__ import annotations

import asyncio
from typing import Final

from objstore.model.instant import Clock
from objstore.model.targets import Target
from objstore.outbound.errors import OutboundError
from objstore.outbound.fallbacks import Extra, Omitted
from objstore.outbound.rejections import is_denied
from objstore.outbound.s3 import S3Client, S3Endpoint
from objstore.outbound.senders.pool import send_once
from objstore.outbound.senders.sender import Message
from objstore.s3.events import encode_test_event

__all__ = ["probe_target", "target_problem"]

_PAGE_SIZE: Final = Extra("max-buckets", "all buckets are listed")


async def target_problem(target: Target, clock: Clock, *, sends: bool, timeout_s: float) -> str:
    """Return the cause of a failure of `probe_target`, or an empty string."""
    return (await probe_target(target, clock, sends=sends, timeout_s=timeout_s))[0]


async def probe_target(
    target: Target, clock: Clock, *, sends: bool, timeout_s: float
) -> tuple[str, str]:
    """Connect and log in, and with `sends` deliver a test event. Return the cause of a failure and a warning, if any."""
    warning = ""
    try:
        async with asyncio.timeout(timeout_s):
            if target.takes_events:
                test = Message("", encode_test_event("", clock.now(), ""))
                warning = await send_once(target, [test] if sends else [])
            else:
                await _list_buckets(target, clock)
    except TimeoutError:
        return f"{target.hosts} did not respond within {timeout_s:g} seconds", ""
    except OutboundError as error:
        return str(error), ""
    return "", warning


async def _list_buckets(target: Target, clock: Clock) -> None:
    async with S3Client(S3Endpoint.of_target(target), clock) as client:

        async def send(omitted: Omitted) -> None:
            await client.request("GET", query={} if omitted else {"max-buckets": "1"})

        try:
            await client.fallbacks[""].attempt([_PAGE_SIZE], send)
        except OutboundError as error:
            if not (error.code and is_denied(error)):  # Valid keys may be limited to one bucket.
                raise
