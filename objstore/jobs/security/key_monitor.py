"""The key monitor: reports missing master keys and outages of Vault, and renews the Vault token."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Final

import structlog

from objstore.encryption.key_service import KeyService
from objstore.encryption.key_status import KeyStatus, key_status
from objstore.jobs.job import Job, JobState, Scope
from objstore.model.errors import KmsUnavailable
from objstore.model.instant import Clock
from objstore.observability.metrics import Gauge

__all__ = ["KeyMonitor"]

_INTERVAL_S: Final = 10.0
_RENEWAL_S_MAX: Final = 60.0
"""Also the wait after Vault declined a renewal: the token file may hold another token by then."""
_UNPROTECTED: Final = (
    "some master keys do not use the configured secret key or Vault yet: "
    "run `objstore-node master-key protect`"
)

_log = structlog.get_logger("objstore.keys")


class KeyMonitor(Job):
    """Its findings are notices: a node without its keys stays ready, and serves unencrypted objects."""

    name = "key-monitor"
    scope = Scope.NODE

    def __init__(self, keys: KeyService, clock: Clock) -> None:
        super().__init__()
        self.interval_s = _INTERVAL_S
        self._keys = keys
        self._clock = clock
        self._status = KeyStatus()
        self._renew_at_s = 0.0

    async def work(self) -> JobState:
        await self._renew_token()
        before, self._status = self.notice(), await key_status(self._keys)
        if self.notice() and self.notice() != before:
            _log.warning("master_keys_need_attention", cause=self.notice())
        return JobState.IDLE

    def notice(self) -> str:
        status = self._status
        return self._vault_error() or status.key_error or _UNPROTECTED * status.needs_protect

    def gauges(self) -> Iterator[Gauge]:
        yield Gauge(
            "objstore_vault_up",
            "0 if Vault is unreachable or sealed, or rejects this node's credentials; always 1 without Vault.",
            lambda: float(not self._vault_error()),
        )
        yield Gauge(
            "objstore_master_keys_usable",
            "0 if this node lacks the secret key or the Vault that its master keys need, or has the wrong one.",
            lambda: float(not self._status.key_error),
        )

    def _vault_error(self) -> str:
        """A failed request shows an outage before the next check does."""
        transit = self._keys.transit
        return (transit.client.problem if transit else "") or self._status.vault_error

    async def _renew_token(self) -> None:
        transit = self._keys.transit
        if transit is None or self._clock.monotonic_s() < self._renew_at_s:
            return
        with suppress(KmsUnavailable):  # `key_status` reports it.
            lease_s = await transit.client.renew_token()
            wait_s = _RENEWAL_S_MAX if lease_s is None else min(_RENEWAL_S_MAX, lease_s / 3)
            self._renew_at_s = self._clock.monotonic_s() + wait_s
            self.interval_s = min(_INTERVAL_S, wait_s)
