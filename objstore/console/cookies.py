"""The session as a cookie: a signed record of who signed in and when, which every gateway of the store can judge.

The signature also covers a secret of the access key, so the session ends when that key is deleted, deactivated or replaced.
"""

from __future__ import annotations

import base64
import hmac
from collections.abc import Callable, Iterator
from typing import Final

import msgspec

from objstore.console.answers import Refusal
from objstore.model.instant import Instant

__all__ = ["Cookies", "Session"]

_SIGNATURE_BYTES: Final = 32
_VERSION: Final = b"\x01"


class Session(msgspec.Struct, frozen=True, array_like=True):
    """Who signed in, and when he was seen."""

    session_id: str
    access_key: str
    begun: Instant
    seen: Instant
    token: str = ""
    """Of temporary credentials; empty for a key that lasts."""


class Cookies:
    """Writes and reads them."""

    def __init__(self, key: str, secret_of: Callable[[str], str | None]) -> None:
        """Take the store's key for sessions, and what tells the secret of an access key that may be used now."""
        self._key = key.encode()
        self._secret_of = secret_of
        # Cookies know no ports: two stores on one machine must not end each other's sessions.
        self._name = f"objstore-{hmac.digest(self._key, b'name', 'sha256').hex()[:8]}"

    def name(self, *, is_tls: bool) -> str:
        """Return the name; browsers let nobody plant one with this prefix over plain http."""
        return f"__Host-{self._name}" if is_tls else self._name

    def written(self, session: Session, *, is_tls: bool) -> bytes:
        """Return the header that gives a session to a browser."""
        text = base64.urlsafe_b64encode(self._signed(session)).decode().rstrip("=")
        return self._header(text, is_tls=is_tls)

    def removed(self, *, is_tls: bool) -> bytes:
        """Return the header that takes it away."""
        return self._header("; Max-Age=0", is_tls=is_tls)

    def _header(self, text: str, *, is_tls: bool) -> bytes:
        secure = "; Secure" if is_tls else ""
        name = self.name(is_tls=is_tls)
        return f"{name}={text}; Path=/; HttpOnly; SameSite=Strict{secure}".encode()

    def read(self, header: bytes, *, is_tls: bool) -> Session | None:
        """Return the session that a request names; others may have planted cookies beside it, which count for nothing.

        Raises `Refusal` where two sessions are good: one of them is somebody else's, and nobody knows which.
        """
        found: dict[str, Session] = {}
        for text in self._texts(header.decode("latin-1"), self.name(is_tls=is_tls)):
            session = self._verified(text)
            if session is not None:
                other = found.get(session.session_id, session)
                found[session.session_id] = max(session, other, key=lambda one: one.seen)
        if len(found) > 1:
            raise Refusal(
                400, "TwoSessions", "The browser sent two sessions: sign out, and in again."
            )
        return next(iter(found.values()), None)

    def all(self, header: bytes, *, is_tls: bool) -> list[Session]:
        """Return every good session that a request names."""
        texts = self._texts(header.decode("latin-1"), self.name(is_tls=is_tls))
        return [session for text in texts if (session := self._verified(text)) is not None]

    def token(self, session: Session) -> str:
        """Return what forms of a session carry, which cannot carry a header."""
        return hmac.digest(self._key, f"form {session.session_id}".encode(), "sha256").hex()

    @staticmethod
    def _texts(header: str, name: str) -> Iterator[str]:
        for part in header.split(";"):
            found, _, text = part.strip().partition("=")
            if found == name:
                yield text

    def _signed(self, session: Session) -> bytes:
        secret = self._secret_of(session.access_key)
        if secret is None:
            raise Refusal(401, "SessionEnded", "The access key is gone.")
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
