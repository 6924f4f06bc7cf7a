"""The etcd client: failover, authentication, deadlines, and errors that say whether the outcome is known.

Guarantees
    * A read fails over to the next server if one does not respond or reports that it cannot serve. A write is sent once: after
      that, a lost connection, a missed deadline or a rejection raises `Unavailable` with an unknown outcome.
      The exception is a write that etcd reports as dropped, which it does while it transfers its leadership.
    * Every call ends within `call_s`. The server that responded last is tried first.
    * A watch ends when its server loses contact with the majority, instead of staying silent forever.

`objstore.etcd.client.store` builds the control store on these requests.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final, TypeVar

import structlog

from objstore.config.control_address import EtcdSettings
from objstore.etcd.client.messages import (
    Authenticated,
    Failure,
    WatchFrame,
    WatchReply,
    decode_reply,
    encode_request,
)
from objstore.etcd.client.server_pool import ServerPool
from objstore.model.errors import (
    ControlStoreUnfit,
    CorruptRecord,
    HistoryForgotten,
    StorageFull,
    Unavailable,
)
from objstore.outbound.http import Endpoint, HttpAnswer, HttpConnection

__all__ = ["EtcdClient", "WatchStream"]

T = TypeVar("T")

_HTTP_OK: Final = 200
_CODE_UNAVAILABLE: Final = 14
_LOGIN_PATH: Final = "/v3/auth/authenticate"
_WATCH_PATH: Final = "/v3/watch"
_STALE_TOKEN: Final = ("invalid auth token", "revision of auth store is old", "user name is empty")
"""etcd's error messages for a missing or outdated auth token. The request did not run, so it is safe to retry after login."""
_COMPACTED: Final = ("revision has been compacted", "is a future revision")
_FULL: Final = "database space exceeded"
_DROPPED: Final = ("raft proposal dropped",)
"""etcd's error message for a write that has not entered its log. It is safe to send that write again."""
_DROPPED_PAUSE_S: Final = 0.1
_LEARNER: Final = "not supported for learner"
"""The message with which an etcd learner (non-voting member) rejects requests.

The client matches the text instead of the error code, because the code changed in etcd 3.6.
"""
_REQUIRE_LEADER: Final = {"Grpc-Metadata-hasleader": "true"}
"""A request header that makes an etcd server end its watches when it loses its leader."""
WATCH_LINE_BYTES_MAX: Final = 64 * 1024 * 1024

_log = structlog.get_logger("objstore.etcd")


class EtcdClient:
    """A client for the configured etcd servers. Use from one event loop."""

    def __init__(self, settings: EtcdSettings) -> None:
        self._settings = settings
        self._servers = ServerPool(settings, self._exchange)
        self._slots = asyncio.Semaphore(settings.connections_max)
        self._token = ""

    def close(self) -> None:
        self._servers.close()

    def forget_servers(self) -> None:
        """Forget the etcd cluster ID seen so far, so that a replacement etcd is accepted, and try another server first."""
        self._servers.reset()
        self._servers.demote(self._servers.by_preference()[0])

    async def read(self, path: str, request: dict[str, Any], kind: type[T]) -> T:
        """Send a read, failing over between servers. Raises `Unavailable` or `HistoryForgotten`."""
        body = encode_request(request)

        async def attempt(endpoint: Endpoint) -> T | Unavailable:
            response = await self._request(endpoint, path, body)
            if _is_unavailable(response):
                return _error_from(response, endpoint)
            return _result(response, kind, endpoint)

        try:
            async with asyncio.timeout(self._settings.call_s), self._slots:
                return await self._failover(attempt)
        except TimeoutError as error:
            raise Unavailable("etcd did not respond in time") from error

    async def read_at(
        self, endpoint: Endpoint, path: str, request: dict[str, Any], kind: type[T]
    ) -> T:
        """Send a read to one specific server, without failover."""
        try:
            async with asyncio.timeout(self._settings.attempt_s), self._slots:
                response = await self._request(endpoint, path, encode_request(request))
        except (OSError, TimeoutError) as error:
            raise self._unreachable(endpoint, error) from error
        return _result(response, kind, endpoint)

    async def write(self, path: str, request: dict[str, Any], kind: type[T]) -> T:
        """Send a write, and repeat it only if etcd has dropped it. Raises `Unavailable` if the outcome is unknown."""
        body = encode_request(request)
        try:
            async with asyncio.timeout(self._settings.call_s), self._slots:
                while True:
                    connection = await self._failover(self._servers.connect)
                    response = await self._send_once(connection, path, body)
                    if not _mentions(response, _DROPPED):
                        return _result(response, kind, connection.endpoint)
                    _log.debug("etcd_dropped_write", endpoint=connection.endpoint.url)
                    await asyncio.sleep(_DROPPED_PAUSE_S)
        except TimeoutError as error:
            raise Unavailable("etcd did not respond in time: the outcome is unknown") from error

    async def open_watch(self, create: dict[str, Any]) -> WatchStream:
        """Open a watch and wait for the server to confirm it. Raises `Unavailable` or `HistoryForgotten`."""
        try:
            async with asyncio.timeout(self._settings.call_s):
                connection = await self._failover(self._servers.connect)
                return await self._start_watch(connection, create)
        except TimeoutError as error:
            raise Unavailable("etcd did not respond in time") from error

    async def _send_once(self, connection: HttpConnection, path: str, body: bytes) -> HttpAnswer:
        """Send a write on one connection. If no response arrives, the next call prefers another server."""
        endpoint = connection.endpoint
        try:
            async with self._servers.using(connection):
                return await self._exchange(connection, path, body)
        except OSError as error:
            self._drop(endpoint)
            raise Unavailable(
                "the connection to etcd was lost: the outcome is unknown",
                endpoint=endpoint.url,
                reason=_reason(error),
            ) from error
        except asyncio.CancelledError:
            # The call timed out or was cancelled. Try another server first next time.
            self._drop(endpoint)
            raise

    async def _start_watch(self, connection: HttpConnection, create: dict[str, Any]) -> WatchStream:
        try:
            headers = await self._auth_headers(connection)
            body = encode_request({"create_request": create})
            connection.send(_WATCH_PATH, body, {**headers, **_REQUIRE_LEADER})
            stream = WatchStream(connection)
            await stream.begin()
        except BaseException as error:
            connection.close()
            self._drop(connection.endpoint)
            # A rejected watch gives no reliable reason, so assume that the token expired. A new one is cheap.
            self._token = ""
            if isinstance(error, OSError):
                raise self._unreachable(connection.endpoint, error) from error
            raise
        return stream

    async def _failover(self, attempt: Callable[[Endpoint], Awaitable[T | Unavailable]]) -> T:
        """Try each server in order of preference, until `attempt` returns a result instead of an error."""
        failures: list[Unavailable] = []
        for endpoint in self._servers.by_preference():
            try:
                async with asyncio.timeout(self._settings.attempt_s):
                    result = await attempt(endpoint)
            except OSError as error:
                result = self._unreachable(endpoint, error)
            except ControlStoreUnfit as error:
                result = error
            if not isinstance(result, Unavailable):
                return result
            failures.append(result)
            self._servers.demote(endpoint)
        # An unfit server matters more to the operator than an offline one.
        for failure in failures:
            if isinstance(failure, ControlStoreUnfit):
                raise failure
        raise failures[-1]

    async def _request(self, endpoint: Endpoint, path: str, body: bytes) -> HttpAnswer:
        async with self._servers.using(await self._servers.connect(endpoint)) as connection:
            return await self._exchange(connection, path, body)

    async def _exchange(self, connection: HttpConnection, path: str, body: bytes) -> HttpAnswer:
        """Send an authenticated request. If the token is outdated, log in again and repeat the request once."""
        response = await connection.exchange(path, body, await self._auth_headers(connection))
        if self._settings.user and _mentions(response, _STALE_TOKEN):
            self._token = ""
            response = await connection.exchange(path, body, await self._auth_headers(connection))
        return response

    async def _auth_headers(self, connection: HttpConnection) -> dict[str, str]:
        """Return the authentication headers, logging in first if there is no token."""
        if not self._settings.user:
            return {}
        if not self._token:
            login = {"name": self._settings.user, "password": self._settings.password}
            response = await connection.exchange(_LOGIN_PATH, encode_request(login), {})
            if _is_unavailable(response):
                raise ConnectionAbortedError(_failure(response).text)
            self._token = _result(response, Authenticated, connection.endpoint).token
        return {"Authorization": self._token}

    def _unreachable(self, endpoint: Endpoint, error: OSError) -> Unavailable:
        """Drop a server that does not respond, and return the error to raise for it."""
        self._drop(endpoint)
        return Unavailable("etcd does not respond", endpoint=endpoint.url, reason=_reason(error))

    def _drop(self, endpoint: Endpoint) -> None:
        """Close a server's idle connections, and prefer the other servers."""
        self._servers.forget(endpoint)
        self._servers.demote(endpoint)


class WatchStream:
    """The streaming response of one watch. The caller must close it."""

    def __init__(self, connection: HttpConnection) -> None:
        self.endpoint = connection.endpoint
        self._connection = connection
        self._unfinished_line = b""
        self._early: list[WatchReply] = []
        self._failure: Unavailable | None = None

    async def begin(self) -> None:
        """Wait for etcd's first message, which confirms the watch and may include events. Raises the errors of `receive`."""
        self._early = await self.receive()

    def close(self) -> None:
        self._connection.close()

    async def receive(self) -> list[WatchReply]:
        """Return the watch's next messages. Cancelling this call does not lose any message.

        Raises `HistoryForgotten` if the start revision was compacted, and `Unavailable` if the watch ended for another reason.
        """
        if self._early:
            early = self._early
            self._early = []
            return early
        if self._failure is not None:
            raise self._failure
        return self._replies(await self._lines())

    async def _lines(self) -> list[bytes]:
        """Wait for at least one complete line of the stream, and return those that are not empty."""
        lines: list[bytes] = []
        while not lines:
            try:
                data = await self._connection.receive()
            except OSError as error:
                raise self._ended(_reason(error)) from error
            if not data:
                raise self._ended("the stream ended")
            if len(self._unfinished_line) > WATCH_LINE_BYTES_MAX:
                raise self._ended("a message is too large")
            *lines, self._unfinished_line = (self._unfinished_line + data).split(b"\n")
        return [line for line in lines if line]

    def _replies(self, lines: list[bytes]) -> list[WatchReply]:
        """Decode lines of the watch stream. An error that follows valid messages is deferred to the next `receive` call."""
        replies: list[WatchReply] = []
        for line in lines:
            try:
                replies.append(self._reply(line))
            except Unavailable as error:
                if not replies:
                    raise
                self._failure = error
                break
        return replies

    def _reply(self, line: bytes) -> WatchReply:
        """Decode one line. Raises `HistoryForgotten` or `Unavailable` if it says that the watch has ended."""
        try:
            frame = decode_reply(line, WatchFrame)
        except CorruptRecord as error:
            raise self._ended(str(error)) from error
        if frame.result is None:
            raise self._ended(
                frame.error.message if frame.error else line.decode("utf-8", "replace")
            )
        if frame.result.compact_revision:
            raise HistoryForgotten(revision=frame.result.compact_revision)
        if frame.result.canceled:
            raise self._ended(frame.result.cancel_reason)
        return frame.result

    def _ended(self, reason: str) -> Unavailable:
        return Unavailable("etcd canceled a watch", endpoint=self.endpoint.url, reason=reason)


def _result(response: HttpAnswer, kind: type[T], endpoint: Endpoint) -> T:
    """Decode a successful response. Raises `Unavailable` for any other."""
    if response.status != _HTTP_OK:
        raise _error_from(response, endpoint)
    try:
        return decode_reply(response.body, kind)
    except CorruptRecord as error:
        raise Unavailable("etcd sent an invalid response", endpoint=endpoint.url) from error


def _error_from(response: HttpAnswer, endpoint: Endpoint) -> Unavailable:
    """Return the error that describes a rejected request."""
    reason = _failure(response).text or f"status {response.status}"
    if any(texts in reason for texts in _COMPACTED):
        return HistoryForgotten(reason=reason)
    if _FULL in reason:
        return StorageFull("etcd is full", endpoint=endpoint.url)
    return Unavailable("etcd rejected the request", endpoint=endpoint.url, reason=reason)


def _failure(response: HttpAnswer) -> Failure:
    try:
        return decode_reply(response.body, Failure)
    except CorruptRecord:
        return Failure()


def _is_unavailable(response: HttpAnswer) -> bool:
    """Return whether the server reports that it cannot serve: it has no leader or quorum, is a learner, or is stopping."""
    if response.status == _HTTP_OK:
        return False
    failure = _failure(response)
    return failure.code == _CODE_UNAVAILABLE or _LEARNER in failure.text


def _mentions(response: HttpAnswer, texts: tuple[str, ...]) -> bool:
    """Return whether a response is an error whose message contains one of the `texts`."""
    return response.status != _HTTP_OK and any(each in _failure(response).text for each in texts)


def _reason(error: OSError) -> str:
    return str(error) or type(error).__name__
