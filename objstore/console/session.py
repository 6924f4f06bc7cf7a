"""Console sessions: login, logout and authentication of requests."""

from __future__ import annotations

import hmac
import secrets
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final, NamedTuple

import msgspec
import structlog
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import Scope

from objstore.admin.body import read_json
from objstore.admin.connection import peer_address
from objstore.admin.errors import ConsoleError
from objstore.admin.permissions import menu_of
from objstore.admin.principal import AdminPrincipal
from objstore.admin.responses import JsonResponse
from objstore.console.cookies import Cookies, Session
from objstore.console.openid import OpenId
from objstore.console.origin_checks import require_own_origin, require_page
from objstore.console.revoked_sessions import RevokedSessions
from objstore.iam.call import Handler, IamCall, Origin
from objstore.iam.errors import (
    InvalidLdapCredentials,
    MissingParameter,
    QueryRefusal,
    ValidationError,
)
from objstore.iam.parameters import Parameters
from objstore.model.errors import ExpiredToken, InvalidAccessKeyId, InvalidToken
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.observability import audit
from objstore.policy.caller import Caller
from objstore.s3.syntax.dates import iso_date
from objstore.service.access.identities import NOBODY, Identities

__all__ = ["LASTS_MS", "LoginThrottle", "Sessions", "SignedIn"]

LASTS_MS: Final = 12 * 3_600_000
_IDLE_MS: Final = 3_600_000
_RENEWED_MS: Final = 300_000
"""The cookie's time of last use is renewed at most this often."""
_log = structlog.get_logger("objstore.console")
_WRONG: Final = "Incorrect access key or secret key."
_DELAY_S_MIN: Final = 0.25
_DELAY_S_MAX: Final = 4.0
_FORGOTTEN_MS: Final = 15 * 60 * 1000
_PAIRS_MAX: Final = 10_000


class _Failures(NamedTuple):
    times: int
    last: Instant


class LoginThrottle:
    """Delays failed logins exponentially, per access key and client address. A correct secret is never delayed or locked out."""

    def __init__(self) -> None:
        self._failures: OrderedDict[tuple[str, str], _Failures] = OrderedDict()

    def failed(self, access_key: str, peer: str, now: Instant) -> float:
        """Record a failure, and return the delay of its response in seconds."""
        pair = (access_key[:128], peer)
        before = self._failures.pop(pair, _Failures(0, now))
        count = 1 if now - before.last > _FORGOTTEN_MS else before.times + 1
        self._failures[pair] = _Failures(count, now)
        if len(self._failures) > _PAIRS_MAX:
            self._failures.popitem(last=False)
        return float(min(_DELAY_S_MAX, _DELAY_S_MIN * 2 ** min(count - 1, 10)))

    def succeeded(self, access_key: str, peer: str) -> None:
        self._failures.pop((access_key[:128], peer), None)


class SignedIn(NamedTuple):
    """An authenticated session."""

    session: Session
    principal: AdminPrincipal

    @property
    def caller(self) -> Caller:
        """The identity and its policies."""
        return self.principal.caller


class Sessions:
    """Serves `/session` and authenticates the requests of the other routes."""

    def __init__(  # noqa: PLR0913 - keyword-only dependencies
        self,
        *,
        cookies: Cookies,
        revoked: RevokedSessions,
        identities: Identities,
        clock: Clock,
        server: Callable[[Scope], Mapping[str, Any]],
        sleep: Callable[[float], Awaitable[None]],
        openid: OpenId,
        ldap: Handler | None = None,
    ) -> None:
        """`server` returns the server description for the page. `sleep` delays the response to a failed login.

        `ldap` is the action `AssumeRoleWithLDAPIdentity`, if LDAP is configured.
        """
        self._cookies = cookies
        self._revoked = revoked
        self._identities = identities
        self._clock = clock
        self._server = server
        self._sleep = sleep
        self._openid = openid
        self._ldap = ldap
        self._throttle = LoginThrottle()

    async def find(self, request: Request) -> SignedIn | None:
        """Return the request's session, if it has a valid one, and renew its cookie when that is due."""
        session = self._cookies.read(request)
        if session is None:
            return None
        now = self._clock.now()
        if now >= min(session.begun + LASTS_MS, session.seen + _IDLE_MS):
            return None
        if await self._revoked.has(session.session_id):
            return None
        try:
            caller = self._holder(session, now)
        except (InvalidAccessKeyId, InvalidToken, ExpiredToken):
            return None
        if now - session.seen >= _RENEWED_MS:
            self._cookies.set(request, msgspec.structs.replace(session, seen=now))
        return SignedIn(session, self._principal(session, caller, request))

    def current(self, signed_in: SignedIn) -> Caller:
        """Return the caller with the permissions that it has now, for requests that take long. Raises if it was revoked."""
        return self._holder(signed_in.session, self._clock.now())

    def _holder(self, session: Session, now: Instant) -> Caller:
        if session.token:
            return self._identities.session_of(session.access_key, session.token, now)
        return self._identities.caller_of(session.access_key)

    def _principal(self, session: Session, caller: Caller, request: Request) -> AdminPrincipal:
        region = self._server(request.scope)["region"]
        return AdminPrincipal(caller, self._clock.now(), request.scope, region, session.token)

    async def require(self, request: Request) -> SignedIn:
        """Return the request's session. Raises `ConsoleError` if it has none."""
        signed_in = await self.find(request)
        if signed_in is None:
            raise ConsoleError(
                401, "SessionEnded", "You are not signed in, or your session has expired."
            )
        return signed_in

    def is_form_of(self, signed_in: SignedIn, token: str) -> bool:
        """Return whether a form's CSRF token belongs to the session."""
        return hmac.compare_digest(self._cookies.token(signed_in.session).encode(), token.encode())

    async def endpoint(self, request: Request) -> Response:
        """Serve `/session`. The origin checks come first for every method."""
        require_own_origin(request)
        require_page(request)
        match request.method:
            case "GET" | "HEAD":
                signed_in = await self.find(request)
                return JsonResponse(
                    self._describe_anonymous(request)
                    if signed_in is None
                    else self._describe(signed_in)
                )
            case "POST":
                return JsonResponse(self._describe(await self._sign_in(request)))
            case "DELETE":
                await self._sign_out(request)
                return Response(None, 204, {"Cache-Control": "no-store"})
        raise ConsoleError(405, "MethodNotAllowed", "Only GET, HEAD, POST and DELETE are allowed.")

    async def _sign_in(self, request: Request) -> SignedIn:
        document = await read_json(request)
        access_key, secret_key = document.get("access_key"), document.get("secret_key")
        if not isinstance(access_key, str) or not isinstance(secret_key, str):
            raise ConsoleError(400, "MissingKeys", "access_key and secret_key are required.")
        # With LDAP the page sends the field as typed, because a password can end in a space.
        caller = self._caller(access_key, secret_key.strip() if self._ldap else secret_key)
        now = self._clock.now()
        if caller is None and (
            session := await self._ldap_session(request, access_key, secret_key)
        ):
            return self._begin(request, session, self._holder(session, now))
        if caller is None:
            # The access key is not logged: the user may have typed the secret into its field.
            audit.note_access_key(access_key)
            is_known = self._identities.secret_of(access_key) is not None
            _log.warning("sign_in_refused", peer=peer_address(request), user_is_known=is_known)
            await self._sleep(self._throttle.failed(access_key, peer_address(request), now))
            raise ConsoleError(403, "InvalidCredentials", _WRONG)
        self._throttle.succeeded(access_key, peer_address(request))
        session = Session(secrets.token_urlsafe(16), access_key, now, now)
        return self._begin(request, session, caller)

    async def _ldap_session(self, request: Request, name: str, password: str) -> Session | None:
        """Return a session for an LDAP user, or None if the name or the password is wrong."""
        if self._ldap is None or self._identities.fixed_secret(name) is not None:
            return None
        now, seconds = self._clock.now(), str(LASTS_MS // MS_PER_SECOND)
        form = {"LDAPUsername": name, "LDAPPassword": password, "DurationSeconds": seconds}
        try:
            call = IamCall(NOBODY, Parameters(form), now, Origin(peer_address(request)))
            credentials = (await self._ldap(call))["Credentials"]
        except (InvalidLdapCredentials, MissingParameter, ValidationError):
            return None
        except QueryRefusal:  # This may also be a wrong guess of a secret key.
            await self._sleep(self._throttle.failed(name, peer_address(request), now))
            raise
        access_key, token = credentials["AccessKeyId"], credentials["SessionToken"]
        return Session(secrets.token_urlsafe(16), access_key, now, now, token)

    def _begin(self, request: Request, session: Session, caller: Caller) -> SignedIn:
        self._cookies.set(request, session)
        user = caller.facts["aws:principalarn"][0]
        _log.info("signed_in", user=user, session=session.session_id, peer=peer_address(request))
        return SignedIn(session, self._principal(session, caller, request))

    async def openid_start(self, request: Request) -> Response:
        """Redirect the browser to an OIDC provider."""
        return await self._openid.start(request)

    async def openid_callback(self, request: Request) -> Response:
        """Begin a session for a user who returns from an OIDC provider."""
        response, credentials = await self._openid.callback(request)
        if credentials is not None:
            now = self._clock.now()
            access_key, token = credentials["AccessKeyId"], credentials["SessionToken"]
            session = Session(secrets.token_urlsafe(16), access_key, now, now, token)
            self._begin(request, session, self._holder(session, now))
        return response

    def _caller(self, access_key: str, secret_key: str) -> Caller | None:
        """Return the owner of a key pair. An unknown key takes the same time as a wrong secret."""
        secret = self._identities.secret_of(access_key)
        expected = secrets.token_hex() if secret is None else secret
        if not hmac.compare_digest(expected.encode(), secret_key.encode("utf-8", "replace")):
            return None
        try:
            return self._identities.caller_of(access_key)
        except InvalidAccessKeyId:  # temporary credentials need their session token
            return None

    async def _sign_out(self, request: Request) -> None:
        """End every session that the browser has sent, on all gateways."""
        for session in self._cookies.all(request):
            expires = Instant(session.begun + LASTS_MS)
            await self._revoked.add(session.session_id, expires=expires, now=self._clock.now())
            _log.info("signed_out", session=session.session_id, peer=peer_address(request))
        self._cookies.delete(request)

    def _methods(self) -> dict[str, Any]:
        """Describe the ways to sign in besides access keys."""
        return {"issuers": self._openid.offered(), **({"has_ldap": True} if self._ldap else {})}

    def _describe_anonymous(self, request: Request) -> dict[str, Any]:
        server = self._server(request.scope)
        shown = {name: server[name] for name in ("version", "is_tls", "is_dev", "has_dev_keys")}
        return {"signed_in": False, "server": shown, **self._methods()}

    def _describe(self, signed_in: SignedIn) -> dict[str, Any]:
        session, caller = signed_in.session, signed_in.caller
        identity, server = caller.identity, self._server(signed_in.principal.scope)
        expires = Instant(session.begun + LASTS_MS)
        if caller.temporary is not None:
            expires = min(expires, caller.temporary.expires)
        return {
            "signed_in": True,
            "user": {
                "name": identity.name,
                "access_key": identity.access_key,
                "account_id": identity.account_id,
                "is_root": identity.is_root,
                "is_account": caller.principal.is_account,
                "is_temporary": caller.temporary is not None,
                "is_service_account": bool(
                    caller.temporary and caller.temporary.is_service_account
                ),
            },
            "expires": iso_date(expires),
            "token": self._cookies.token(session),
            "may": menu_of(signed_in.principal),
            "server": server,
            **self._methods(),
        }
