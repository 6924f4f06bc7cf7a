"""Keeps the database of a managed etcd member small, and clears the alarm that etcd raises when it reaches its quota.

etcd compacts its history once an hour, but never shrinks its file, and keeps an alarm until a client disarms it.
"""

from __future__ import annotations

import random
from contextlib import suppress
from pathlib import Path
from typing import Final

import structlog

from objstore.cluster.folder_io import in_folder
from objstore.etcd.client.json_api import EtcdClient
from objstore.etcd.client.membership import quorum_read, step_down
from objstore.etcd.client.messages import AlarmsReply, DeleteReply, StatusReply
from objstore.model.errors import HistoryForgotten
from objstore.model.limits import MIB
from objstore.operating_system.free_space import space_of

__all__ = ["CALL_S", "Maintenance", "quota_bytes"]

CALL_S: Final = 600.0
"""The time that a defragmentation may take."""
QUOTA_BYTES_MIN: Final = 2048 * MIB
GROWTH_BYTES: Final = 256 * MIB
"""The history is compacted early when it has grown by this much, and the file is defragmented when this much is unused."""
_DEFRAGMENT_CHANCE: Final = 0.05
"""A member does not respond while it defragments. All have the same unused space, so each picks a random check."""
_STATUS: Final = "/v3/maintenance/status"
_ALARM: Final = "/v3/maintenance/alarm"
_FULL: Final = "NOSPACE"

_log = structlog.get_logger("objstore.etcd")


def quota_bytes(data_directory: Path) -> int:
    """Return the quota for a start of etcd. It leaves room to double, so a restart cures a member that is really full."""
    try:
        return max(QUOTA_BYTES_MIN, 2 * (data_directory / "member" / "snap" / "db").stat().st_size)
    except OSError:
        return QUOTA_BYTES_MIN


class Maintenance:
    """Compacts, defragments and disarms one member."""

    def __init__(self, client: EtcdClient, directory: Path, jitter: random.Random) -> None:
        """`client` connects only to that member, and `directory` is on its drive."""
        self._client = client
        self._directory = directory
        self._jitter = jitter
        self._compacted_bytes = 0

    async def check(self) -> None:
        """Compact the history and defragment the file if they have grown, and clear a space alarm. Raises `Unavailable`."""
        status = await self._client.read(_STATUS, {}, StatusReply)
        is_full = any(_FULL in error for error in status.errors)
        self._compacted_bytes = min(self._compacted_bytes, status.used_bytes)
        if is_full or status.used_bytes > self._compacted_bytes + GROWTH_BYTES:
            await self._compact(status.header.revision)
            status = await self._client.read(_STATUS, {}, StatusReply)
            self._compacted_bytes = status.used_bytes
        is_sparse = status.size_bytes - status.used_bytes > GROWTH_BYTES
        if is_full or (is_sparse and self._jitter.random() < _DEFRAGMENT_CHANCE):
            await self._defragment(status, is_full=is_full)
        if is_full:
            await self._disarm()

    async def _compact(self, revision: int) -> None:
        request = {"revision": str(revision), "physical": True}
        with suppress(HistoryForgotten):  # Another member was first.
            await self._client.write("/v3/kv/compaction", request, DeleteReply)

    async def _defragment(self, status: StatusReply, *, is_full: bool) -> None:
        """Rewrite the database, unless the drive has no room for a second file: etcd would exit."""
        usage = await in_folder(self._directory, lambda: space_of(self._directory))
        if usage.free_bytes < 2 * status.used_bytes:
            return
        if not is_full:
            await step_down(self._client)
        # Before 3.5.23, a member that defragments while it applies an etcd snapshot can corrupt its data.
        await quorum_read(self._client)
        await self._client.write("/v3/maintenance/defragment", {}, DeleteReply)
        _log.info("etcd_defragmented", bytes_before=status.size_bytes)

    async def _disarm(self) -> None:
        """Clear the alarms of all members, because a dead one cannot. A member that is still full raises its alarm again."""
        reply = await self._client.read(_ALARM, {"action": "GET"}, AlarmsReply)
        for raised in reply.alarms:
            if raised.alarm == _FULL:
                request = {
                    "action": "DEACTIVATE",
                    "memberID": str(raised.member_id),
                    "alarm": _FULL,
                }
                await self._client.write(_ALARM, request, DeleteReply)
                _log.warning("etcd_alarm_cleared")
