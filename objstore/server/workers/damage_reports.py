"""Damage reports: a worker reports damaged shards to the repairer of the main process."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

import msgspec

from objstore.model.errors import ObjstoreError, error_from_parts
from objstore.model.objects import Extent
from objstore.replication.locations import DamageReport
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.rpc.router import Router

__all__ = ["DamageReports", "register_damage_reports"]

REPORTS_MAX: Final = 1_000


class Damage(msgspec.Struct, frozen=True, array_like=True):
    """A damaged shard; the error as its parts (`ObjstoreError.to_parts`)."""

    extent: Extent
    block: int
    shard: int
    error: tuple[str, str, dict[str, str | int]]


DAMAGE: Final = Method[Damage, None]("worker.damage", 10.0)


class DamageReports:
    """The worker's half: takes reports without waiting, sends them one after the other."""

    def __init__(self, main: Client) -> None:
        self._main = main
        self._waiting: asyncio.Queue[Damage] = asyncio.Queue(REPORTS_MAX)

    def report(self, extent: Extent, block: int, shard: int, error: ObjstoreError) -> None:
        """Take a report; one too many is dropped, because every further read of the shard makes it again."""
        with suppress(asyncio.QueueFull):
            self._waiting.put_nowait(Damage(extent, block, shard, error.to_parts()))

    async def send(self) -> None:
        """Send what is reported until cancelled."""
        while True:
            damage = await self._waiting.get()
            with suppress(ObjstoreError):
                await DAMAGE.call(self._main, damage)


def register_damage_reports(router: Router, report: DamageReport) -> None:
    async def take(damage: Damage) -> None:
        report(damage.extent, damage.block, damage.shard, error_from_parts(*damage.error))

    router.register(DAMAGE, take)
