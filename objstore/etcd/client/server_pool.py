"""The client's pool of etcd servers: order of preference, persistent connections and compatibility checks.

The version and cluster ID of a server are checked before its first request and after each reconnect. A server with a known bad
version, or from another cluster than the first one seen, gets no requests (`ControlStoreUnfit`). An etcd learner (a member
without a vote) refuses to report its cluster ID, so it counts as offline. No check needs administrator permissions. That rules
out etcd's status call, which releases 3.5.28 to 3.5.31 and 3.6.0 to 3.6.11 allow to administrators only.
"""

from __future__ import annotations

import ssl
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Final, TypeVar

import structlog

from objstore.config.control_address import EtcdSettings, EtcdTls, parse_endpoint
from objstore.etcd.client.messages import MembersReply, VersionReply, decode_reply
from objstore.etcd.client.versions import check_server_version, known_fault
from objstore.model.errors import ControlStoreUnfit, CorruptRecord, check
from objstore.outbound.http import Endpoint, HttpAnswer, HttpConnection
from objstore.outbound.tls import client_context

__all__ = ["ServerPool"]

T = TypeVar("T")

_VERSION_PATH: Final = "/version"
_MEMBERS_PATH: Final = "/v3/cluster/member/list"
_HTTP_OK: Final = 200
_REASON_BYTES: Final = 300


_reported_versions: Final[set[str]] = set()
"""An old version is reported once per process, whatever the number of servers and clients."""
_log = structlog.get_logger("objstore.etcd")

Exchange = Callable[[HttpConnection, str, bytes], Awaitable[HttpAnswer]]
"""A function that sends an authenticated request to etcd.

The pool needs it because it reads a server's cluster ID from the member list, and etcd 3.6 requires a login for that list.
"""


class ServerPool:
    """The connection pool for the configured etcd servers. Use from one event loop."""

    def __init__(self, settings: EtcdSettings, exchange: Exchange) -> None:
        check(settings.endpoints, "etcd needs at least one endpoint")
        self._urls = settings.endpoints
        self._endpoints = {url: parse_endpoint(url) for url in self._urls}
        """The etcd servers by configured URL, in order of preference."""
        self._tls = None if settings.tls is None else _context(settings.tls)
        self._exchange = exchange
        self._idle: dict[str, list[HttpConnection]] = defaultdict(list)
        self._checked: set[str] = set()
        self._cluster_id = 0
        self._is_closed = False

    def close(self) -> None:
        """Close the idle connections. Those in use are closed when they are returned."""
        self._is_closed = True
        for endpoint in self._endpoints.values():
            self.forget(endpoint)

    def reset(self) -> None:
        """Forget the expected etcd cluster ID. The pool then adopts the ID of the next server that responds."""
        self._cluster_id = 0
        for endpoint in self._endpoints.values():
            self.forget(endpoint)

    def by_preference(self) -> list[Endpoint]:
        """Return the configured etcd servers in the order in which to try them. Newly configured servers come last."""
        urls = dict.fromkeys(self._urls)
        for url in self._endpoints.keys() - urls.keys():
            self.forget(self._endpoints.pop(url))
        for url in urls:
            if url not in self._endpoints:
                self._endpoints[url] = parse_endpoint(url)
        return list(self._endpoints.values())

    def demote(self, endpoint: Endpoint) -> None:
        """Move a server to the end of the preference order, if it is currently first."""
        url = next(iter(self._endpoints))
        if self._endpoints[url] is endpoint:
            self._endpoints[url] = self._endpoints.pop(url)

    def forget(self, endpoint: Endpoint) -> None:
        """Close a server's idle connections, and recheck its version and cluster ID before reuse, in case it was replaced."""
        self._checked.discard(endpoint.url)
        idle = self._idle[endpoint.url]
        while idle:
            idle.pop().close()

    async def connect(self, endpoint: Endpoint) -> HttpConnection:
        """Return a connection to an etcd server whose version and cluster ID have been checked.

        Raises `OSError` if the server is unreachable, `ControlStoreUnfit` if it fails a check, or `Unavailable` if the login
        fails.
        """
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
        """Return the connection to the pool when the `async with` block ends, or close it if a response was left unread."""
        try:
            yield connection
        finally:
            if connection.is_reusable and not self._is_closed:
                self._idle[connection.endpoint.url].append(connection)
            else:
                connection.close()

    async def _check(self, connection: HttpConnection) -> None:
        """Raise `ControlStoreUnfit` unless a server has a supported version and the same cluster ID as the first one seen."""
        url = connection.endpoint.url
        try:
            response = await connection.exchange(_VERSION_PATH, b"", {}, "GET")
        except ConnectionError as error:
            raise ConnectionAbortedError(
                f"{error}; this may be a gRPC-only port: use a URL from `etcd --listen-client-http-urls`"
            ) from error
        version = _decoded(response, VersionReply, url).etcdserver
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
        fault = known_fault(version)
        if fault and version not in _reported_versions:
            _reported_versions.add(version)
            _log.warning("etcd_is_old", endpoint=url, version=version, cause=fault)


def _decoded(response: HttpAnswer, kind: type[T], url: str) -> T:
    """Decode etcd's response to a version request or a member list request.

    Raises `OSError` on an HTTP error, and `ControlStoreUnfit` if the server is not etcd.
    """
    if response.status != _HTTP_OK:
        reason = response.body[:_REASON_BYTES].decode("utf-8", "replace").strip()
        raise ConnectionAbortedError(
            f"the identity request failed with HTTP status {response.status}: {reason}"
        )
    try:
        return decode_reply(response.body, kind)
    except CorruptRecord as error:
        raise ControlStoreUnfit("this is not an etcd server", endpoint=url) from error


def _context(tls: EtcdTls | ssl.SSLContext) -> ssl.SSLContext:
    if isinstance(tls, ssl.SSLContext):
        return tls
    context = client_context(ca_file=tls.authority)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.set_alpn_protocols(["http/1.1"])
    if tls.cert is not None:
        context.load_cert_chain(tls.cert, tls.key)
    return context
