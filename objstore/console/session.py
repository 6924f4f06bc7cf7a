"""Signing in and out, and who it is that asks."""

from __future__ import annotations

import hmac
import secrets
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, NamedTuple

import msgspec
import structlog

from objstore.console.answers import Refusal, Scope, json_reply
from objstore.console.cookies import Cookies, Session
from objstore.console.login_throttle import LoginThrottle
from objstore.console.openid import PATH as OPENID_PATH
from objstore.console.openid import OpenId
from objstore.console.origin_checks import require_own_origin, require_page
from objstore.console.permissions import menu_of
from objstore.console.principal import AdminPrincipal
from objstore.console.request import Request
from objstore.console.revoked_sessions import RevokedSessions
from objstore.model.errors import ExpiredToken, InvalidAccessKeyId, InvalidToken
from objstore.model.instant import Clock, Instant
from objstore.policy.caller import Caller
from objstore.s3.dates import iso_date
from objstore.s3.reply import Reply
from objstore.service.identities import Identities

__all__ = ["LASTS_MS", "SessionRoute", "SignedIn"]

LASTS_MS: Final = 12 * 3_600_000
_IDLE_MS: Final = 3_600_000
_RENEWED_MS: Final = 300_000
"""A cookie says to so much when its owner was seen last; a new one with each answer would be of no more use."""
_log = structlog.get_logger("objstore.console")
_WRONG: Final = "The access key or its secret is not right."


class SignedIn(NamedTuple):
    """Who asks."""

    session: Session
    asker: AdminPrincipal

    @property
    def caller(self) -> Caller:
        """Return who it is."""
        return self.asker.caller


class SessionRoute:
    """Answers `/session`, and tells other routes who asks."""

    def __init__(  # noqa: PLR0913 - what it asks, each by its name
        self,
        *,
        cookies: Cookies,
        ended: RevokedSessions,
        identities: Identities,
        clock: Clock,
        server: Callable[[Scope], Mapping[str, Any]],
        sleep: Callable[[float], Awaitable[None]],
        openid: OpenId,
    ) -> None:
        """Take what the page is told of the server, and how a wrong secret is kept waiting."""
        self._cookies = cookies
        self._ended = ended
        self._identities = identities
        self._clock = clock
        self._server = server
        self._sleep = sleep
        self._openid = openid
        self._patience = LoginThrottle()

    async def find(self, request: Request) -> SignedIn | None:
        """Return who asks, or None where nobody is signed in; a session that is used goes on."""
        header = request.headers.get(b"cookie", b"")
        session = self._cookies.read(header, is_tls=request.is_tls)
        if session is None:
            return None
        now = self._clock.now()
        if now >= min(session.begun + LASTS_MS, session.seen + _IDLE_MS):
            return None
        if await self._ended.has(session.session_id):
            return None
        try:
            caller = self._holder(session, now)
        except (InvalidAccessKeyId, InvalidToken, ExpiredToken):
            return None
        if now - session.seen >= _RENEWED_MS:
            self._give(request, msgspec.structs.replace(session, seen=now))
        return SignedIn(session, self._asker(caller, request))

    def current(self, signed_in: SignedIn) -> Caller:
        """Return the caller with the permissions that it has now, for requests that take long. Raises if it was revoked."""
        return self._holder(signed_in.session, self._clock.now())

    def _holder(self, session: Session, now: Instant) -> Caller:
        if session.token:
            return self._identities.session_of(session.access_key, session.token, now)
        return self._identities.caller_of(session.access_key)

    def _asker(self, caller: Caller, request: Request) -> AdminPrincipal:
        return AdminPrincipal(
            caller, self._clock.now(), request.scope, self._server(request.scope)["region"]
        )

    async def require(self, request: Request) -> SignedIn:
        """Return who asks. Raises `Refusal` where nobody is signed in."""
        signed_in = await self.find(request)
        if signed_in is None:
            raise Refusal(401, "SessionEnded", "Nobody is signed in, or the session has ended.")
        return signed_in

    def is_form_of(self, signed_in: SignedIn, token: str) -> bool:
        """Tell whether a form comes from the page of the session, and not from one elsewhere."""
        return hmac.compare_digest(self._cookies.token(signed_in.session).encode(), token.encode())

    async def __call__(self, request: Request) -> Reply:
        """Answer a request about the session itself."""
        if request.rest.startswith(OPENID_PATH):
            return await self._come_from_issuer(request)
        require_own_origin(request)
        require_page(request)
        match request.method:
            case "GET":
                signed_in = await self.find(request)
                return json_reply(
                    self._nobody(request) if signed_in is None else self._tell(signed_in)
                )
            case "POST":
                return json_reply(self._tell(await self._sign_in(request)))
            case "DELETE":
                await self._sign_out(request)
                return Reply(204, [(b"Cache-Control", b"no-store")])
        raise Refusal(405, "MethodNotAllowed", "A session is read, begun or ended.")

    async def _sign_in(self, request: Request) -> SignedIn:
        document = await request.document()
        access_key, secret_key = document.get("access_key"), document.get("secret_key")
        if not isinstance(access_key, str) or not isinstance(secret_key, str):
            raise Refusal(400, "MissingKeys", "Send access_key and secret_key.")
        caller = self._caller(access_key, secret_key)
        now = self._clock.now()
        if caller is None:
            # Not what was typed: it may be the secret, in the wrong field.
            is_known = self._identities.secret_of(access_key) is not None
            _log.warning("sign_in_refused", peer=request.peer, user_is_known=is_known)
            await self._sleep(self._patience.failed(access_key, request.peer, now))
            raise Refusal(403, "InvalidCredentials", _WRONG)
        self._patience.succeeded(access_key, request.peer)
        session = Session(secrets.token_urlsafe(16), access_key, now, now)
        return self._begin(request, session, caller)

    def _begin(self, request: Request, session: Session, caller: Caller) -> SignedIn:
        self._give(request, session)
        user = caller.facts["aws:principalarn"][0]
        _log.info("signed_in", user=user, session=session.session_id, peer=request.peer)
        return SignedIn(session, self._asker(caller, request))

    async def _come_from_issuer(self, request: Request) -> Reply:
        """Send somebody to an issuer of tokens, or let him in who comes back from there."""
        arrival = await self._openid.answer(request)
        if arrival.access_key:
            now = self._clock.now()
            name = secrets.token_urlsafe(16)
            session = Session(name, arrival.access_key, now, now, arrival.token)
            self._begin(request, session, self._holder(session, now))
        request.cookies = [(b"Set-Cookie", arrival.cookie), *request.cookies]
        return Reply(303, [(b"Location", arrival.location), (b"Cache-Control", b"no-store")])

    def _caller(self, access_key: str, secret_key: str) -> Caller | None:
        """Return the holder of a key pair; the same work is done for a key that nobody has."""
        secret = self._identities.secret_of(access_key)
        expected = secrets.token_hex() if secret is None else secret
        if not hmac.compare_digest(expected.encode(), secret_key.encode("utf-8", "replace")):
            return None
        try:
            return self._identities.caller_of(access_key)
        except InvalidAccessKeyId:  # temporary credentials, which are nothing without their token
            return None

    async def _sign_out(self, request: Request) -> None:
        """End every session that the browser has sent, on all gateways."""
        header = request.headers.get(b"cookie", b"")
        for session in self._cookies.all(header, is_tls=request.is_tls):
            expires = Instant(session.begun + LASTS_MS)
            await self._ended.add(session.session_id, expires=expires, now=self._clock.now())
            _log.info("signed_out", session=session.session_id, peer=request.peer)
        removed = self._cookies.removed(is_tls=request.is_tls)
        request.cookies = [(b"Set-Cookie", removed)]

    def _give(self, request: Request, session: Session) -> None:
        written = self._cookies.written(session, is_tls=request.is_tls)
        request.cookies = [(b"Set-Cookie", written)]

    def _nobody(self, request: Request) -> dict[str, Any]:
        server = self._server(request.scope)
        shown = {name: server[name] for name in ("version", "is_tls", "is_dev")}
        return {"signed_in": False, "server": shown, "issuers": self._openid.offered()}

    def _tell(self, signed_in: SignedIn) -> dict[str, Any]:
        session, caller = signed_in.session, signed_in.caller
        identity, server = caller.identity, self._server(signed_in.asker.scope)
        return {
            "signed_in": True,
            "user": {
                "name": identity.name,
                "access_key": identity.access_key,
                "account_id": identity.account_id,
                "is_root": identity.is_root,
                "is_account": caller.principal.is_account,
            },
            "expires": iso_date(Instant(session.begun + LASTS_MS)),
            "token": self._cookies.token(session),
            "may": [one for one in menu_of(signed_in.asker) if one not in server["lacks"]],
            "server": server,
        }
