"""Revoked console sessions, kept in the control store so that every gateway rejects them."""

from __future__ import annotations

from typing import Final

import msgspec

from objstore.cluster.control.keys import ENDED_SESSIONS
from objstore.cluster.control.store import ControlStore
from objstore.model.errors import Unavailable
from objstore.model.instant import Instant
from objstore.model.trusted_time import ReadTrustedTime
from objstore.model.versioned import RecordCodec

__all__ = ["RevokedSessions"]


class _Ended(msgspec.Struct, frozen=True, array_like=True):
    expires: Instant
    """From then on it would be of no use anyway."""


_CODEC: Final = RecordCodec(_Ended, version=1)


class RevokedSessions:
    """The set of revoked session IDs in the control store."""

    def __init__(self, control: ControlStore, trusted_time: ReadTrustedTime | None = None) -> None:
        self._control = control
        self._trusted_time = trusted_time

    async def has(self, session_id: str) -> bool:
        """Tell whether a session was ended. With the store away all go on, as objects do."""
        try:
            return await self._control.get(ENDED_SESSIONS + session_id) is not None
        except Unavailable:
            return False

    async def add(self, session_id: str, *, expires: Instant, now: Instant) -> None:
        """End a session, and forget those that have ended by themselves since. Raises `Unavailable`."""
        await self._control.put(ENDED_SESSIONS + session_id, _CODEC.encode(_Ended(expires)))
        if self._trusted_time is not None:  # A clock that is ahead must not revive sessions.
            now = min(now, (await self._trusted_time()).earliest)
        for item in await self._control.list(ENDED_SESSIONS):
            if _CODEC.decode(item.value).expires <= now:
                await self._control.delete(item.key, expected_revision=item.revision)
