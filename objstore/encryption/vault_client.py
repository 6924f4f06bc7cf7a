"""HTTP client for Vault: authentication, token renewal, connection reuse and deadlines.

It follows no redirects, so the token goes only to the address that the administrator configured.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Mapping
from typing import Any, Final

import msgspec
import structlog

from objstore.config.kms import is_header_value
from objstore.config.settings import KmsSettings
from objstore.config.sources import first_line
from objstore.model.errors import KmsUnavailable
from objstore.model.limits import MIB
from objstore.outbound.errors import ProxyError
from objstore.outbound.http import Endpoint, HttpConnection
from objstore.outbound.proxy import proxy_for
from objstore.outbound.tls import client_context

__all__ = ["VaultClient", "VaultResponse"]

TIMEOUT_S: Final = 5.0
_CONNECTIONS_MAX: Final = 32
_REQUEST_ERRORS: Final = frozenset({400, 403, 404})

_log = structlog.get_logger("objstore.vault")


class _Auth(msgspec.Struct, frozen=True):
    client_token: str = ""
    lease_duration: int = 0


class VaultResponse(msgspec.Struct):
    """The body of a response, with its HTTP status."""

    data: dict[str, Any] | None = None
    auth: _Auth | None = None
    errors: list[str] = []
    status: int = 0

    @property
    def is_ok(self) -> bool:
        return 200 <= self.status < 300

    def mentions(self, text: str) -> bool:
        return any(text in error for error in self.errors)


class VaultClient:
    """Use it from one event loop. Methods raise `KmsUnavailable`, whose message never contains the address."""

    def __init__(self, settings: KmsSettings, *, timeout_s: float = TIMEOUT_S) -> None:
        self._endpoint = Endpoint.of(settings.vault_address)
        is_tls = self._endpoint.is_tls
        self._tls = client_context(ca_file=settings.vault_ca_file) if is_tls else None
        self._settings = settings
        self._timeout_s = timeout_s
        self._idle: list[HttpConnection] = []
        self._slots = asyncio.Semaphore(_CONNECTIONS_MAX)
        self._logging_in = asyncio.Lock()
        self._token = ""
        self.problem = ""
        """Why the last call failed; empty if Vault responded to it."""

    def close(self) -> None:
        while self._idle:
            self._idle.pop().close()

    async def call(self, path: str, body: Mapping[str, object] | None = None) -> VaultResponse:
        """POST a body, or GET without one. A 403 in the result means that the token is valid but its policy forbids the call."""
        return await self._in_time(self._authenticated(path, body))

    async def renew_token(self) -> float | None:
        """Extend the token's lease. Return its new length in seconds, or None if Vault declines."""
        response = await self._in_time(self._renew())
        return None if response.auth is None else response.auth.lease_duration or None

    async def _renew(self) -> VaultResponse:
        token = self._token or await self._replace_token("")
        return await self._send("auth/token/renew-self", {}, token)

    async def _in_time(self, request: Awaitable[VaultResponse]) -> VaultResponse:
        try:
            async with asyncio.timeout(self._timeout_s):
                response = await request
        except TimeoutError as error:
            raise self._unavailable(
                f"did not respond within {self._timeout_s:g} seconds"
            ) from error
        except ssl.SSLError as error:
            raise self._unavailable(
                "failed the TLS handshake: check vault_ca_file", error
            ) from error
        except ProxyError as error:
            raise self._unavailable("cannot be reached through the HTTP proxy", error) from error
        except OSError as error:
            raise self._unavailable("cannot be reached", error) from error
        self.problem = ""
        return response

    async def _authenticated(self, path: str, body: Mapping[str, object] | None) -> VaultResponse:
        token = self._token or await self._replace_token("")
        response = await self._send(path, body, token)
        if response.status != 403 or await self._is_valid(token):
            return response
        token = await self._replace_token(token)
        response = await self._send(path, body, token)
        if response.status == 403 and not await self._is_valid(token):
            raise self._unavailable("rejected the token: it has expired or was revoked")
        return response

    async def _is_valid(self, token: str) -> bool:
        return (await self._send("auth/token/lookup-self", None, token)).is_ok

    async def _replace_token(self, rejected: str) -> str:
        async with self._logging_in:
            if self._token == rejected:
                token = await self._new_token()
                if not is_header_value(token):
                    raise self._unavailable("needs a token, and the one given is malformed")
                self._token = token
            return self._token

    async def _new_token(self) -> str:
        settings = self._settings
        if settings.vault_token_file is not None:
            try:
                return await asyncio.to_thread(first_line, str(settings.vault_token_file))
            except ValueError as error:
                cause = "needs a token, and vault_token_file cannot be read"
                raise self._unavailable(cause, error) from error
        if not settings.vault_role_id:
            return settings.vault_token.reveal()
        login = {"role_id": settings.vault_role_id, "secret_id": settings.vault_secret_id.reveal()}
        mount = settings.vault_approle_mount.strip("/").removeprefix("auth/")
        response = await self._send(f"auth/{mount}/login", login, "")
        if response.auth is None:
            cause = "rejected the AppRole login: check vault_role_id, vault_secret_id and vault_approle_mount"
            raise self._unavailable(cause, response.errors)
        return response.auth.client_token

    async def _send(
        self, path: str, body: Mapping[str, object] | None, token: str
    ) -> VaultResponse:
        headers = {"X-Vault-Token": token, "X-Vault-Namespace": self._settings.vault_namespace}
        headers = {name: value for name, value in headers.items() if value}
        headers["X-Vault-Request"] = "true"  # Vault Agent and Vault Proxy can require it.
        method, content = ("GET", b"") if body is None else ("POST", msgspec.json.encode(body))
        async with self._slots:
            connection = await self._connection()
            try:
                reply = await connection.exchange(
                    f"/v1/{path}", content, headers, method, limit_bytes=MIB
                )
            finally:
                if connection.is_reusable:
                    self._idle.append(connection)
                else:
                    connection.close()
        return self._parsed(reply.status, reply.body)

    async def _connection(self) -> HttpConnection:
        while self._idle:
            connection = self._idle.pop()
            if connection.is_reusable:
                return connection
            connection.close()
        return await HttpConnection.open(self._endpoint, self._tls, proxy_for(self._endpoint.url))

    def _parsed(self, status: int, body: bytes) -> VaultResponse:
        if 300 <= status < 400:
            raise self._unavailable("sent a redirect: set vault_address to its active node")
        try:
            response = msgspec.json.decode(body or b"{}", type=VaultResponse)
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise self._unavailable(
                f"sent an invalid response with HTTP status {status}"
            ) from error
        response.status = status
        if response.mentions("is sealed"):
            raise self._unavailable("is sealed: an administrator must unseal it")
        if response.mentions("no handler for route"):
            raise self._unavailable("has no such mount: check vault_mount", response.errors)
        if not response.is_ok and status not in _REQUEST_ERRORS:
            raise self._unavailable(f"responded with HTTP status {status}", response.errors)
        return response

    def _unavailable(self, problem: str, cause: object = "") -> KmsUnavailable:
        """Return the error for clients. The details are logged once per outage."""
        message = f"Vault {problem}."
        if message != self.problem:
            self.problem = message
            _log.error(
                "vault_unavailable", address=self._endpoint.url, problem=problem, cause=str(cause)
            )
        return KmsUnavailable(message, component="kms")
