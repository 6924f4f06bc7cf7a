"""The client's pool of etcd servers: order of preference, persistent connections and compatibility checks.

The version and cluster ID of a server are checked before its first request and after each reconnect. A server with a known bad
version, or from another cluster than the first one seen, gets no requests (`ControlStoreUnfit`). A learner has no vote yet and
refuses to report its cluster, so it counts as offline. No check needs administrator permissions, because releases 3.5.28 to
3.5.31 and 3.6.0 to 3.6.11 report their status to administrators only.
"""

from __future__ import annotations

import ssl
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Final, TypeVar
from urllib.parse import urlsplit

import structlog

from objstore.cluster.etcd.messages import MembersReply, VersionReply, decode_reply
from objstore.cluster.etcd.versions import check_server_version, known_fault
from objstore.model.errors import ControlStoreUnfit, CorruptRecord, check
from objstore.outbound.http import Endpoint, HttpAnswer, HttpConnection

__all__ = ["EtcdSettings", "EtcdTls", "Members", "parse_endpoint"]

T = TypeVar("T")

_VERSION_PATH: Final = "/version"
_MEMBERS_PATH: Final = "/v3/cluster/member/list"
_HTTP_OK: Final = 200
_REASON_BYTES: Final = 300


@dataclass(frozen=True, slots=True)
class EtcdTls:
    """PEM files of the client's side; certificate and key only where the servers ask for them."""

    authority: Path
    cert: Path | None = None
    key: Path | None = None


@dataclass(frozen=True, slots=True)
class EtcdSettings:
    """How to reach the servers and how long to wait for them."""

    endpoints: Sequence[str]
    """URLs, `http://host:2379` or `https://host:2379`, of all members. They may change, but one must remain."""
    key_prefix: str
    """In front of all keys, printable ASCII, as `objstore/<cluster id>/`: others may use the same servers."""
    user: str = ""
    password: str = field(default="", repr=False)
    tls: EtcdTls | ssl.SSLContext | None = None
    attempt_s: float = 2.0
    """A read that got no answer for so long is asked of the next server. Also the bound on connecting."""
    call_s: float = 6.0
    """Every call ends within this."""
    watch_probe_s: float = 10.0
    """A watch that is quiet for so long makes sure that its server still reaches a majority."""
    watch_patience_s: float = 30.0
    """A watch that could not be opened again for so long gives up."""
    connections_max: int = 16
    """Calls under way at the same time; others wait, within their deadline. Watches are not counted."""


_log = structlog.get_logger("objstore.etcd")

Exchange = Callable[[HttpConnection, str, bytes], Awaitable[HttpAnswer]]
"""Sends a request with what proves the user: since 3.6 servers tell strangers nothing."""


class Members:
    """The servers of the settings. Use from one event loop."""

    def __init__(self, settings: EtcdSettings, exchange: Exchange) -> None:
        check(settings.endpoints, "etcd needs at least one endpoint")
        self._urls = settings.endpoints
        self._endpoints = {url: parse_endpoint(url) for url in self._urls}
        """By configured URL, in order of preference."""
        self._tls = None if settings.tls is None else _context(settings.tls)
        self._exchange = exchange
        self._idle: dict[str, list[HttpConnection]] = defaultdict(list)
        self._checked: set[str] = set()
        self._cluster_id = 0
        self._is_closed = False

    def close(self) -> None:
        """Drop the connections that nobody uses; the others are dropped after their use."""
        self._is_closed = True
        for endpoint in self._endpoints.values():
            self.forget(endpoint)

    def begin_anew(self) -> None:
        """Forget which cluster the servers belonged to."""
        self._cluster_id = 0
        for endpoint in self._endpoints.values():
            self.forget(endpoint)

    def in_turn(self) -> list[Endpoint]:
        """Return the current servers in order of preference. New ones come last."""
        urls = dict.fromkeys(self._urls)
        for url in self._endpoints.keys() - urls.keys():
            self.forget(self._endpoints.pop(url))
        for url in urls:
            if url not in self._endpoints:
                self._endpoints[url] = parse_endpoint(url)
        return list(self._endpoints.values())

    def pass_over(self, endpoint: Endpoint) -> None:
        """Make the preferred server the last choice, if it is this one."""
        url = next(iter(self._endpoints))
        if self._endpoints[url] is endpoint:
            self._endpoints[url] = self._endpoints.pop(url)

    def forget(self, endpoint: Endpoint) -> None:
        """Drop what is known of a server that broke off: it may be another one when it comes back."""
        self._checked.discard(endpoint.url)
        idle = self._idle[endpoint.url]
        while idle:
            idle.pop().close()

    async def connect(self, endpoint: Endpoint) -> HttpConnection:
        """Return a connection to a checked server; raise `OSError`, `ControlStoreUnfit`, or `Unavailable` for a bad login."""
        idle = self._idle[endpoint.url]
        while idle:
            connection = idle.pop()
            if connection.is_reusable:
                return connection
            connection.close()
            self.forget(endpoint)
        connection = await HttpConnection.open(endpoint, self._tls)
        try:
            if endpoint.url not in self._checked:
                await self._check(connection)
        except BaseException:
            connection.close()
            raise
        return connection

    @asynccontextmanager
    async def using(self, connection: HttpConnection) -> AsyncIterator[HttpConnection]:
        """Keep the connection afterwards, or close it where its answer was not read to the end."""
        try:
            yield connection
        finally:
            if connection.is_reusable and not self._is_closed:
                self._idle[connection.endpoint.url].append(connection)
            else:
                connection.close()

    async def _check(self, connection: HttpConnection) -> None:
        url = connection.endpoint.url
        try:
            told = await connection.exchange(_VERSION_PATH, b"", {}, "GET")
        except ConnectionError as error:
            raise ConnectionAbortedError(
                f"{error}; this may be a gRPC-only port: use one of etcd's --listen-client-http-urls"
            ) from error
        version = _decoded(told, VersionReply, url).etcdserver
        check_server_version(version, endpoint=url)
        members = _decoded(
            await self._exchange(connection, _MEMBERS_PATH, b"{}"), MembersReply, url
        )
        self._cluster_id = self._cluster_id or members.header.cluster_id
        if members.header.cluster_id != self._cluster_id:
            raise ControlStoreUnfit(
                "this server belongs to a different etcd cluster than the one in use", endpoint=url
            )
        self._checked.add(url)
        _warn_if_old(url, version)


@cache
def _warn_if_old(url: str, version: str) -> None:
    """Log a known fault once per process, because some clients live for a single call."""
    if fault := known_fault(version):
        _log.warning("etcd_is_old", endpoint=url, version=version, cause=fault)


def parse_endpoint(url: str) -> Endpoint:
    """Parse an etcd URL, `http://host:port` or `https://host:port`. Raises `ValueError` for anything else."""
    parts = urlsplit(url)
    if parts.scheme not in {"http", "https"} or not parts.hostname or parts.path not in {"", "/"}:
        raise ValueError(f"not a valid etcd URL: {url}")
    return Endpoint.of(url, 2379)


def _decoded(answer: HttpAnswer, kind: type[T], url: str) -> T:
    """Return what a server says of itself; raise `OSError` where it refuses to, `ControlStoreUnfit` where it is no etcd."""
    if answer.status != _HTTP_OK:
        words = answer.body[:_REASON_BYTES].decode("utf-8", "replace").strip()
        raise ConnectionAbortedError(
            f"the identity request failed with HTTP status {answer.status}: {words}"
        )
    try:
        return decode_reply(answer.body, kind)
    except CorruptRecord as error:
        raise ControlStoreUnfit("this is not an etcd server", endpoint=url) from error


def _context(tls: EtcdTls | ssl.SSLContext) -> ssl.SSLContext:
    if isinstance(tls, ssl.SSLContext):
        return tls
    context = ssl.create_default_context(cafile=tls.authority)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols(["http/1.1"])
    if tls.cert is not None:
        context.load_cert_chain(tls.cert, tls.key)
    return context
