"""LDAP sign-in, and the records through which the sessions and access keys of LDAP users follow the directory."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import math
import secrets
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Final, TypeVar

import structlog
from msgspec.structs import replace

from objstore.config.settings import LdapSettings
from objstore.iam.errors import (
    ConcurrentModification,
    InvalidLdapCredentials,
    LdapUnavailable,
    NoLdapPolicy,
    Throttling,
)
from objstore.iam.ldap.filters import folded
from objstore.iam.ldap.queries import (
    DirectoryUser,
    LdapQueries,
    LdapServers,
    UnknownGroups,
    is_user_name,
)
from objstore.iam.state.directory import Directory
from objstore.iam.state.ldap_view import LDAP_ACCOUNT, LDAP_ID_PREFIX
from objstore.iam.state.record_store import LoadedEntity
from objstore.iam.state.records import Kind, LdapIdentity
from objstore.model.distinguished_names import dn_key, is_dn
from objstore.model.errors import UpgradeIncomplete
from objstore.model.features import LDAP_NAMES
from objstore.model.instant import Clock, Instant
from objstore.operating_system.machine import ThreadPool
from objstore.outbound.errors import OutboundError

__all__ = ["LdapUsers"]

T = TypeVar("T")

_CONNECTIONS_MAX: Final = 4
_WAITING_MAX: Final = 256
_WAIT_S: Final = 30
_REFRESH_BATCH: Final = 50
_ATTEMPTS: Final = 8
_ID_LETTERS: Final = 17
_FAILURE_LIMITS: Final = {"pair": (5, 30.0), "name": (20, 15.0), "address": (100, 1.0)}
"""The failures that are allowed at once, and the seconds after which one is forgiven. One address cannot lock out a user."""
_COUNTERS_MAX: Final = 50_000
_WRONG: Final = "Incorrect LDAP user name or password."
_UNAVAILABLE: Final = "The LDAP directory is unavailable. An administrator can find the cause with `objstore-node ldap test`."
_log = structlog.get_logger("objstore.ldap")


class _SignInThrottle:
    """The limit on failed sign-ins. It applies before the bind, so a client over the limit learns nothing about a password.

    It keeps leaky buckets in the memory of one process: by user name, by client address, and by both.
    """

    def __init__(self) -> None:
        self._empty_at_s: OrderedDict[tuple[str, ...], float] = OrderedDict()

    def wait_s(self, name: str, address: str, now_s: float) -> int:
        """Return how long a client must wait before its next attempt."""
        waits = [0.0]
        for key in _throttle_keys(name, address):
            count, every_s = _FAILURE_LIMITS[key[0]]
            waits.append(self._empty_at_s.get(key, now_s) - now_s - (count - 1) * every_s)
        return math.ceil(max(waits))

    def failed(self, name: str, address: str, now_s: float) -> None:
        for key in _throttle_keys(name, address):
            empty_at_s = max(now_s, self._empty_at_s.pop(key, now_s))
            self._empty_at_s[key] = empty_at_s + _FAILURE_LIMITS[key[0]][1]
        while len(self._empty_at_s) > _COUNTERS_MAX:
            self._empty_at_s.popitem(last=False)


def _throttle_keys(name: str, address: str) -> tuple[tuple[str, ...], ...]:
    return ("pair", name, address), ("name", name), ("address", address)


class LdapUsers:
    """All contact with the directory. It has its own threads, so a slow server delays nothing else."""

    def __init__(self, settings: LdapSettings, directory: Directory, clock: Clock) -> None:
        self.settings = settings
        self.servers = LdapServers(settings, clock)
        self._directory = directory
        self._clock = clock
        self._throttle = _SignInThrottle()
        # One more thread than requests can use, which is for the refresh.
        self._threads = ThreadPool(_CONNECTIONS_MAX + 1, thread_name_prefix="ldap")
        self._connections = asyncio.Semaphore(_CONNECTIONS_MAX)
        self._waiting = 0

    def close(self) -> None:
        self._threads.shutdown(wait=False, cancel_futures=True)

    async def sign_in(self, login: str, password: str, address: str) -> LdapIdentity:
        """Verify a password, and record the user. Raises a `QueryRefusal`."""
        if not is_user_name(login):
            raise InvalidLdapCredentials(_WRONG)
        name = folded(login)
        self._require_attempt(name, address)
        async with self.connection():
            self._require_attempt(name, address)  # Parallel attempts may have failed meanwhile.
            found = await self._query(lambda queries: queries.authenticate(login, password))
            if isinstance(found, str):
                self._throttle.failed(name, address, self._clock.monotonic_s())
                # The name is not logged: the user may have typed the password into its field.
                _log.warning("ldap_sign_in_refused", peer=address, cause=found)
                raise InvalidLdapCredentials(_WRONG)
        return await self.admit(found)

    async def find(self, name: str) -> DirectoryUser | None:
        """Look up an enabled user by name or DN, for an administrator."""
        known = await self._load(name) if is_dn(name) else None

        def find(queries: LdapQueries) -> DirectoryUser | None:
            if not is_dn(name):
                return queries.find(name) if is_user_name(name) else None
            return queries.find_dn(name, *([known.record.login] if known else []))

        async with self.connection():
            return await self._query(find)

    async def resolve(self, name: str, *, is_group: bool) -> str | None:
        """Return the DN of an existing group or user. A user can also be given by name."""
        if not is_dn(name):
            user = await self.find(name)
            return None if user is None else user.dn
        async with self.connection():
            return await self._query(lambda queries: queries.spelling(name, is_group=is_group))

    async def end_sessions(self, dn: str) -> None:
        if (held := await self._load(dn)) is not None:
            generation = held.record.generation + 1
            await self._directory.update(
                LDAP_ACCOUNT, Kind.LDAP_IDENTITY, held, generation=generation
            )

    async def refresh(self) -> None:
        """Compare every record with the directory. Raises `LdapUnavailable`.

        A user whose groups are unknown or cannot be stored is deactivated. After any other failure, the user stays unchanged.
        """
        try:
            await self._refresh()
        except UnknownGroups as error:
            raise LdapUnavailable(f"An LDAP user has lost access: {error}") from error
        except OutboundError as error:
            raise LdapUnavailable(f"LDAP users keep their access for now: {error}") from error

    async def _refresh(self) -> None:
        records = await self._directory.list_ldap_identities()
        failure = None
        for start in range(0, len(records), _REFRESH_BATCH):
            batch = records[start : start + _REFRESH_BATCH]
            results = await self.in_thread(partial(self.servers.run, partial(_find_all, batch)))
            for held, found in zip(batch, results, strict=True):
                with suppress(ConcurrentModification):  # a sign-in has stored a newer result
                    failure = await self._apply(held, found) or failure
        if failure is not None:
            raise failure

    async def _apply(
        self, held: LoadedEntity[LdapIdentity], found: DirectoryUser | OutboundError | None
    ) -> OutboundError | None:
        if isinstance(found, DirectoryUser):
            try:
                await self._store(held, found)
            except UpgradeIncomplete as error:
                found = UnknownGroups(f"{found.dn}: {error}")
        if found is None or isinstance(found, UnknownGroups):
            await self._deactivate(held)
        return found if isinstance(found, OutboundError) else None

    @asynccontextmanager
    async def connection(self) -> AsyncIterator[None]:
        """Wait until a request may open a connection. Raises `LdapUnavailable`."""
        if self._waiting >= _WAITING_MAX:
            raise LdapUnavailable(_UNAVAILABLE)
        self._waiting += 1
        try:
            async with asyncio.timeout(_WAIT_S):
                await self._connections.acquire()
        except TimeoutError as error:
            raise LdapUnavailable(_UNAVAILABLE) from error
        finally:
            self._waiting -= 1
        try:
            yield
        finally:
            self._connections.release()

    async def in_thread(self, work: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._threads, work)

    async def _query(self, work: Callable[[LdapQueries], T]) -> T:
        try:
            return await self.in_thread(partial(self.servers.run, work))
        except OutboundError as error:
            _log.warning("ldap_unavailable", cause=str(error))
            raise LdapUnavailable(_UNAVAILABLE) from error

    def _require_attempt(self, name: str, address: str) -> None:
        if wait_s := self._throttle.wait_s(name, address, self._clock.monotonic_s()):
            raise Throttling(f"Too many failed sign-ins. Try again in {wait_s} s.")

    async def _load(self, dn: str) -> LoadedEntity[LdapIdentity] | None:
        return await self._directory.load_ldap_identity(dn_key(dn))

    async def admit(self, found: DirectoryUser) -> LdapIdentity:
        """Store a user who has a policy. Raises `NoLdapPolicy`."""
        if not self._directory.ldap.mappings_of(found.dn, found.groups):
            raise NoLdapPolicy(
                f"No policy is attached to {found.dn} or to any of its groups. "
                "An administrator can attach one with `objstore-node ldap attach`."
            )
        known = self._directory.ldap.with_dn(found.dn)
        if known is not None and _is_same_entry(known, found) and _updated(known, found) == known:
            return known  # There is nothing to store, so this works while etcd is down.
        for _ in range(_ATTEMPTS - 1):
            with suppress(ConcurrentModification):
                return await self._store(await self._load(found.dn), found)
        return await self._store(await self._load(found.dn), found)

    async def _store(
        self, held: LoadedEntity[LdapIdentity] | None, found: DirectoryUser
    ) -> LdapIdentity:
        """Write the record if it has changed. A new entry under an old DN gets a new ID, and none of the old credentials."""
        old = None if held is None else held.record
        if found.other_names and not await self._directory.is_available(LDAP_NAMES):
            found = found._replace(other_names=())
        if old is not None and _is_same_entry(old, found):
            record = _updated(old, found)
        else:
            record = _new_identity(found, self._clock.now())
            if old is not None:
                await self._directory.remove_service_accounts(LDAP_ACCOUNT, old.identity_id)
                _log.info("ldap_user_replaced", dn=found.dn)
        # If a parallel sign-in's write has not reached this process, writing again waits until all processes have it.
        if record != old or record != self._directory.ldap.identities.get(record.identity_id):
            revision = 0 if held is None else held.revision
            await self._directory.save(LDAP_ACCOUNT, Kind.LDAP_IDENTITY, record, revision)
            _log.info("ldap_user_updated", dn=found.dn, groups=len(found.groups))
        return record

    async def _deactivate(self, held: LoadedEntity[LdapIdentity]) -> None:
        """End a user's access. The record stays while it owns access keys, so that a mistake in the directory can be undone."""
        directory, user = self._directory, held.record
        if user.is_active:
            changes = {"is_active": False, "generation": user.generation + 1}
            await directory.update(LDAP_ACCOUNT, Kind.LDAP_IDENTITY, held, **changes)
            _log.warning("ldap_user_deactivated", dn=user.dn)
        elif not directory.has_service_accounts(user.identity_id):
            await directory.remove(LDAP_ACCOUNT, Kind.LDAP_IDENTITY, user.name, held.revision)


def _new_identity(found: DirectoryUser, now: Instant) -> LdapIdentity:
    """Return a new record. An entry that returns gets its former ID, so the configurations that it saved work again.

    Its former sessions stay invalid, because the generation starts at a random number.
    """
    name = dn_key(found.dn)
    digest = hashlib.sha256(f"{found.unique_id or secrets.token_hex()} {name}".encode()).digest()
    identity_id = LDAP_ID_PREFIX + base64.b32encode(digest).decode()[:_ID_LETTERS]
    return LdapIdentity(name, identity_id, now, **found._asdict(), generation=secrets.randbits(48))


def _is_same_entry(old: LdapIdentity, found: DirectoryUser) -> bool:
    """Without unique IDs, an entry that was missing or disabled in between may belong to another person."""
    return old.unique_id == found.unique_id if old.unique_id and found.unique_id else old.is_active


def _updated(old: LdapIdentity, found: DirectoryUser) -> LdapIdentity:
    known = found._replace(unique_id=found.unique_id or old.unique_id)
    departures = old.departures + (not set(old.groups) <= set(found.groups))
    return replace(old, **known._asdict(), is_active=True, departures=departures)


def _find_all(
    batch: Sequence[LoadedEntity[LdapIdentity]], queries: LdapQueries
) -> list[DirectoryUser | OutboundError | None]:
    """An error that concerns one user, such as a size limit, must not keep the others from being removed."""
    results: list[DirectoryUser | OutboundError | None] = []
    for user, _ in batch:
        try:
            results.append(queries.find_dn(user.dn, user.username, user.login))
        except UnknownGroups as error:
            results.append(UnknownGroups(f"{user.dn}: {error}"))
        except OutboundError as error:
            if error.retryable:
                raise
            results.append(OutboundError(f"{user.dn}: {error}", retryable=False))
    return results
