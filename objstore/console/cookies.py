"""The session cookie: a signed record of the login, which every gateway of the store can verify.

The signature also covers a secret of the access key, so the session ends when that key is deleted, deactivated or replaced.
"""

from __future__ import annotations

import base64
import hmac
from collections.abc import Callable
from typing import Final

import msgspec
from starlette.requests import Request

from objstore.admin.connection import cookie_values, is_tls
from objstore.admin.errors import ConsoleError
from objstore.console.middleware import response_cookies
from objstore.model.instant import Instant

__all__ = ["Cookies", "Session"]

_SIGNATURE_BYTES: Final = 32
_VERSION: Final = b"\x01"


class Session(msgspec.Struct, frozen=True, array_like=True):
    """A login, with the times of its start and its last use."""

    session_id: str
    access_key: str
    begun: Instant
    seen: Instant
    token: str = ""
    """The session token of temporary credentials; empty for a long-term key."""


class Cookies:
    """Signs and verifies session cookies."""

    def __init__(self, key: str, secret_of: Callable[[str], str | None]) -> None:
        """`key` is the store's session key. `secret_of` returns the secret of an active access key."""
        self._key = key.encode()
        self._secret_of = secret_of
        # Cookies are shared between ports, so two stores on one machine need different names.
        self._name = f"objstore-{hmac.digest(self._key, b'name', 'sha256').hex()[:8]}"

    def set(self, request: Request, session: Session) -> None:
        value = base64.urlsafe_b64encode(self._signed(session)).decode().rstrip("=")
        self._set(request, value, None)

    def delete(self, request: Request) -> None:
        """Make the response remove the cookie from the browser."""
        self._set(request, "", 0)

    def read(self, request: Request) -> Session | None:
        """Return the request's session, ignoring invalid cookies of the same name.

        Raises `ConsoleError` for two valid sessions: one was planted, and the server cannot tell which.
        """
        sessions = self.all(request)
        if len({session.session_id for session in sessions}) > 1:
            raise ConsoleError(
                400,
                "TwoSessions",
                "The browser sent two session cookies. Sign out and sign in again.",
            )
        return max(sessions, key=lambda session: session.seen, default=None)

    def all(self, request: Request) -> list[Session]:
        """Return every valid session in the request."""
        values = cookie_values(request, self._name_for(request))
        return [session for value in values if (session := self._verified(value)) is not None]

    def token(self, session: Session) -> str:
        """Return the CSRF token for forms, which cannot send a custom header."""
        return hmac.digest(self._key, f"form {session.session_id}".encode(), "sha256").hex()

    def _name_for(self, request: Request) -> str:
        # Browsers reject a cookie with this prefix if it is set over plain HTTP.
        return f"__Host-{self._name}" if is_tls(request) else self._name

    def _set(self, request: Request, value: str, max_age_s: int | None) -> None:
        response_cookies(request).set_cookie(
            self._name_for(request),
            value,
            max_age_s,
            secure=is_tls(request),
            httponly=True,
            samesite="Strict",  # type: ignore[arg-type]  # the spelling of RFC 6265bis
        )

    def _signed(self, session: Session) -> bytes:
        secret = self._secret_of(session.access_key)
        if secret is None:
            raise ConsoleError(
                401, "SessionEnded", "The session's access key was deleted or deactivated."
            )
        content = _VERSION + msgspec.msgpack.encode(session)
        return self._signature(content, secret) + content

    def _verified(self, text: str) -> Session | None:
        try:
            data = base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))
            signature, content = data[:_SIGNATURE_BYTES], data[_SIGNATURE_BYTES:]
            session = msgspec.msgpack.decode(content[1:], type=Session)
        except (ValueError, msgspec.DecodeError):
            return None
        secret = self._secret_of(session.access_key)
        if secret is None or content[:1] != _VERSION:
            return None
        is_good = hmac.compare_digest(signature, self._signature(content, secret))
        return session if is_good else None

    def _signature(self, content: bytes, secret: str) -> bytes:
        covered = b"%d %b" % (len(content), content + secret.encode())
        return hmac.digest(self._key, covered, "sha256")
