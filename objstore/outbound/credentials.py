"""AWS credentials from botocore's provider chain: the environment, profiles, roles, SSO and container endpoints.

botocore reads files, runs programs and calls STS, so it runs in a thread. Requests use a cached result.
"""

from __future__ import annotations

import asyncio
import re
from concurrent.futures import Future
from threading import Thread
from typing import Any, Final

import msgspec

from objstore.model.instant import Clock
from objstore.outbound.errors import OutboundError
from objstore.runtime.lazy_imports import load

__all__ = ["CredentialCache", "Credentials", "ProviderChain"]

_CACHE_MS: Final = 60_000
_SHORT_CACHE_MS: Final = 1000
"""For failures, and for credentials that are rejected or about to expire."""


class Credentials(msgspec.Struct, frozen=True):
    """Keys to sign with. Without an access key, requests are unsigned."""

    access_key: str = ""
    secret_key: str = ""
    session_token: str = ""

    def __repr__(self) -> str:
        return "Credentials(...)"


class ProviderChain(msgspec.Struct, frozen=True, kw_only=True):
    """The places where botocore may look for credentials."""

    profile: str = ""
    instance_metadata: bool = False
    optional: bool = False
    """Whether to send unsigned requests if there never were credentials, or botocore is not installed."""


class CredentialCache:
    """Keeps the credentials of a chain current. Concurrent callers share one lookup."""

    def __init__(self, chain: ProviderChain, clock: Clock, timeout_s: float) -> None:
        self._chain = chain
        self._clock = clock
        self._timeout_s = timeout_s
        self._is_optional = chain.optional and not (chain.profile or chain.instance_metadata)
        self._has_succeeded = False
        self._renewable: Any = None
        self._lookup: Future[Credentials | str] | None = None
        """The latest lookup, which gives credentials or the cause of its failure."""
        self._found_at_ms = self._cache_ms = 0

    async def get(self) -> Credentials:
        lookup = self._lookup
        if lookup is None or (lookup.done() and not self._is_younger_than(self._cache_ms)):
            lookup = self._lookup = Future()
            lookup.set_running_or_notify_cancel()  # One caller cannot cancel it for the others.
            # A daemon thread, so that a credential process that hangs cannot prevent the exit.
            Thread(target=self._look_up, args=(lookup,), name="credentials", daemon=True).start()
        if not lookup.done():
            await asyncio.wait([asyncio.wrap_future(lookup)], timeout=self._timeout_s)
        found = lookup.result() if lookup.done() else "the provider did not respond in time"
        if isinstance(found, str):
            # After a first success, a failure is more likely an outage than a wrong configuration.
            cause = f"cannot get AWS credentials: {found}"
            raise OutboundError(cause, retryable=self._has_succeeded, code="NoCredentials")
        return found

    async def replace(self, rejected: Credentials) -> bool:
        """Search the chain again after a server rejected credentials. Return whether there are different ones."""
        if await self.get() == rejected and not self._is_younger_than(_SHORT_CACHE_MS):
            self._renewable, self._cache_ms = None, 0
        return await self.get() != rejected

    def _is_younger_than(self, age_ms: int) -> bool:
        return 0 <= self._clock.now() - self._found_at_ms < age_ms

    def _look_up(self, lookup: Future[Credentials | str]) -> None:
        found: Credentials | str
        try:
            found = self._read()
            expires = self._renewable and self._renewable.refresh_needed(2 * _CACHE_MS // 1000)
            self._cache_ms = _SHORT_CACHE_MS if expires else _CACHE_MS
        except Exception as error:  # noqa: BLE001 - providers raise errors of any type
            text = re.sub(r"://\S*@", "://", " ".join(str(error).split()))
            found, self._cache_ms = text[:300] or type(error).__name__, _SHORT_CACHE_MS
            self._renewable = None
        self._found_at_ms = self._clock.now()
        lookup.set_result(found)

    def _read(self) -> Credentials:
        try:
            provided = self._renewable or _search(self._chain)
        except _NotFoundError:
            if self._is_optional and not self._has_succeeded:
                return Credentials()
            raise
        # Static keys are searched for again each time, because another program may rewrite their file.
        self._renewable = provided if hasattr(provided, "refresh_needed") else None
        keys = provided.get_frozen_credentials()
        self._has_succeeded = True
        return Credentials(
            keys.access_key.strip(), keys.secret_key.strip(), (keys.token or "").strip()
        )


class _NotFoundError(Exception):
    pass


def _search(chain: ProviderChain) -> Any:
    try:
        session = load("botocore.session").Session(profile=chain.profile or None)
    except ImportError as error:
        cause = "botocore is not installed; run pip install 'objstore[aws]'"
        raise _NotFoundError(cause) from error
    providers = session.get_component("credential_provider")
    if not chain.instance_metadata:
        providers.remove("iam-role")
    if provided := providers.load_credentials():
        return provided
    metadata = "returned none" if chain.instance_metadata else "is used only on request"
    raise _NotFoundError(
        f"the environment and the profile {session.profile or 'default'} have none, and the instance metadata service {metadata}"
    )
