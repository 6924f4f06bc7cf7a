"""OIDC login for the console: the authorization code flow with PKCE, run by the server.

The login page offers each IAM OIDC provider of root's account that has a `console` tag; the tag's value labels the button. The
server redeems the code at the provider, or at a host that the settings allow, and assumes the first role that trusts the token.
The page also offers each provider in the settings, whose users need no role.
The state of a pending login is sealed in a cookie, because the callback may reach another gateway.

Starting a login needs no credentials, so discovery documents are cached for 1 hour and discovery failures for 10 seconds.
"""

from __future__ import annotations

import base64
import hmac
import secrets
from collections.abc import Awaitable, Callable, Collection, Mapping
from hashlib import sha256
from typing import Any, Final, NamedTuple
from urllib.parse import quote_plus, urlencode, urlsplit

import msgspec
import structlog
from starlette.requests import Request
from starlette.responses import Response

from objstore.admin.connection import cookie_values, is_tls, peer_address
from objstore.admin.errors import ConsoleError
from objstore.admin.principal import AdminPrincipal
from objstore.config.oidc import OidcSettings
from objstore.console.origin_checks import own_hosts, require_own_origin
from objstore.iam.call import Handler
from objstore.iam.errors import Denied
from objstore.iam.oidc.issuer_keys import DISCOVERY, may_ask
from objstore.iam.state.directory import Directory
from objstore.iam.state.records import Entity, Kind, account_id_of
from objstore.iam.sts.actions import session_name_for
from objstore.model.errors import CorruptRecord, ObjstoreError
from objstore.model.instant import MS_PER_SECOND, Clock, Instant
from objstore.model.names import CanonicalId
from objstore.service.access.identities import NOBODY

__all__ = ["Exchange", "OpenId", "SecretFor"]

Exchange = Callable[[str, Mapping[str, str] | None, str], Awaitable[bytes]]
"""Returns the document at a URL, or the answer to a form with an `Authorization`, following no redirection. Raises `OSError`."""
SecretFor = Callable[[str], Awaitable[str]]
"""Returns the client secret for the URL of an issuer; empty where it wants none. Raises `OSError`."""

_TAG: Final = "console"
_SCOPES_TAG: Final = "console-scopes"
"""Further scopes to request, separated by spaces."""
_BASIC: Final = "client_secret_basic"
"""How every issuer takes a secret that does not say otherwise."""
_COOKIE: Final = "objstore-openid"
_LASTS_S: Final = 600
_KEPT_MS: Final = 3600 * MS_PER_SECOND
_ASKED_AGAIN_MS: Final = 10 * MS_PER_SECOND
_SESSION_S_MAX: Final = 12 * 3600
_PLACE_CHARACTERS_MAX: Final = 1000
_TOKEN_CHARACTERS_MAX: Final = 2850
"""The longest session token that fits into a cookie. Browsers silently drop one above 4,096 bytes."""
_ROLES_SHOWN: Final = 10
_HOME: Final = "../../"
"""The page, seen from here: a proxy may serve it below any path."""
_LOGIN_ERRORS: Final = (ConsoleError, ObjstoreError, OSError, ValueError)
_log = structlog.get_logger("objstore.console")


class _Discovery(msgspec.Struct):
    authorization_endpoint: str
    token_endpoint: str
    token_endpoint_auth_methods_supported: tuple[str, ...] = (_BASIC,)


class _Redeemed(msgspec.Struct):
    id_token: str
    access_token: str | None = None


class _Provider(NamedTuple):
    """An OIDC provider of IAM or of the settings."""

    name: str
    client: OidcSettings
    url: str = ""
    """The issuer URL of an IAM provider; empty for the others."""


class _Claims(msgspec.Struct):
    """What the page shows, and what binds a token to this browser; the signature is judged elsewhere."""

    sub: str
    nonce: str = ""
    preferred_username: object = None
    email: object = None


class _Pending(msgspec.Struct, frozen=True):
    """A login that waits for the provider's callback."""

    issuer: str
    state: str
    nonce: str
    verifier: str
    callback: str
    place: str
    expires: Instant


class OpenId:
    """Redirects browsers to OIDC providers and validates the callbacks."""

    def __init__(  # noqa: PLR0913 - keyword-only dependencies
        self,
        directory: Directory,
        account: CanonicalId,
        *,
        assume: Handler,
        exchange: Exchange,
        secret_for: SecretFor,
        hosts: Collection[str],
        region: str,
        clock: Clock,
    ) -> None:
        """Take the account that has the providers, and the action `AssumeRoleWithWebIdentity`."""
        self._directory = directory
        self._account = account
        self._assume = assume
        self._exchange = exchange
        self._secret_for = secret_for
        self._hosts = hosts
        self._region = region
        self._clock = clock
        self._asked: dict[_Provider, tuple[Instant, _Discovery | None]] = {}

    def offered(self) -> list[dict[str, str]]:
        """Return id and name of the issuers on the page: from memory, as the page must be there whatever is away."""
        providers = self._directory.providers(self._account)
        named = [(one.name, dict(one.tags).get(_TAG)) for one in providers]
        named += [(name, one.display_name) for name, one in self._directory.oidc.providers.items()]
        return [{"id": issuer, "name": name} for issuer, name in named if name]

    async def start(self, request: Request) -> Response:
        """Return a redirect to the provider. A failure redirects to the page, which displays it."""
        try:
            return await self._start(request)
        except _LOGIN_ERRORS as error:
            return _failure(request, error)

    async def callback(self, request: Request) -> tuple[Response, Mapping[str, Any] | None]:
        """Return a redirect to the page, with the temporary credentials if the login succeeded."""
        try:
            return await self._finish(request)
        except _LOGIN_ERRORS as error:
            return _failure(request, error), None

    async def _start(self, request: Request) -> Response:
        require_own_origin(request)
        page, place = request.query_params.get("page", ""), request.query_params.get("place", "")
        parts = urlsplit(page)
        is_page = parts.scheme in {"http", "https"} and parts.netloc.lower() in own_hosts(request)
        if not is_page or parts.query or not parts.path.endswith("/"):
            raise ConsoleError(400, "OpenIdFailed", "The page parameter is not the console's URL.")
        is_place = place.startswith("#/") and place.isascii() and place.isprintable()
        provider = await self._provider(request.query_params.get("issuer", ""))
        found = await self._discover(provider)
        path = "session/openid/callback" if provider.url else "oauth_callback"
        pending = _Pending(
            issuer=provider.name,
            state=secrets.token_urlsafe(24),
            nonce=secrets.token_urlsafe(24),
            verifier=secrets.token_urlsafe(48),
            callback=provider.client.redirect_uri or page + path,
            place=place if is_place and len(place) <= _PLACE_CHARACTERS_MAX else "#/",
            expires=Instant(self._clock.now() + _LASTS_S * MS_PER_SECOND),
        )
        sealed = self._directory.sealer.seal(msgspec.json.encode(pending).decode(), _COOKIE)
        location = _with_query(
            found.authorization_endpoint, _authorization_query(provider, pending)
        )
        return _redirect(request, location, base64.urlsafe_b64encode(sealed).decode())

    async def _finish(self, request: Request) -> tuple[Response, Mapping[str, Any]]:
        pending = self._pending(request)
        state = request.query_params.get("state", "")
        if pending is None or not hmac.compare_digest(state.encode(), pending.state.encode()):
            raise ConsoleError(
                400, "OpenIdExpired", "The sign-in has expired or did not start in this browser."
            )
        code = request.query_params.get("code")
        if not code:
            reasons = map(request.query_params.get, ("error", "error_description"))
            said = ": ".join(filter(None, reasons)) or "no code"
            raise ConsoleError(
                403, "OpenIdRefused", f"The OIDC provider denied the sign-in: {said[:600]!r}"
            )
        provider = await self._provider(pending.issuer)
        tokens = await self._redeem(provider, pending, code)
        claims = _claims_of(tokens.id_token)
        if not hmac.compare_digest(claims.nonce.encode(), pending.nonce.encode()):
            raise ConsoleError(
                403, "OpenIdRefused", "The ID token's nonce does not match this sign-in."
            )
        credentials = await self._take_role(provider, tokens, claims, request)
        return _redirect(request, _HOME + pending.place), credentials

    def _pending(self, request: Request) -> _Pending | None:
        """Return this browser's pending login, unless it has expired."""
        found = cookie_values(request, _COOKIE)
        try:
            text = self._directory.sealer.open(base64.urlsafe_b64decode(found[0]), _COOKIE)
        except (IndexError, ValueError, CorruptRecord):
            return None
        pending = msgspec.json.decode(text, type=_Pending)
        return pending if self._clock.now() < pending.expires else None

    async def _provider(self, name: str) -> _Provider:
        if client := self._directory.oidc.providers.get(name):
            return _Provider(name, client)
        held = await self._directory.load_provider(self._account, name) if name else None
        if held is None or not dict(held.record.tags).get(_TAG) or not held.record.client_ids:
            raise ConsoleError(
                404, "OpenIdFailed", "This OIDC provider is not enabled for the console."
            )
        record = held.record
        client = OidcSettings(
            config_url=record.url.rstrip("/") + DISCOVERY,
            client_id=record.client_ids[0],
            scopes=("profile", "email", *dict(record.tags).get(_SCOPES_TAG, "").split()),
        )
        return _Provider(record.name, client, record.url)

    async def _discover(self, provider: _Provider) -> _Discovery:
        """Return the endpoints of an issuer, once they are known to be where the server may ask."""
        now, url = self._clock.now(), provider.client.config_url
        at, known = self._asked.get(provider, (Instant(0), None))
        if now - at < (_ASKED_AGAIN_MS if known is None else _KEPT_MS):
            if known is None:
                raise ConsoleError(
                    503,
                    "OpenIdFailed",
                    f"OIDC discovery at {url} failed recently. Try again in 10 seconds.",
                )
            return known
        self._asked[provider] = now, None
        document = await self._exchange(url, None, "")
        found = msgspec.json.decode(document, type=_Discovery)
        if not may_ask(found.token_endpoint, url, self._hosts if provider.url else None):
            raise ConsoleError(
                403,
                "OpenIdFailed",
                f"The token endpoint of {provider.url} is on another host. Add that host to issuer_key_hosts.",
            )
        self._asked[provider] = now, found
        return found

    async def _redeem(self, provider: _Provider, pending: _Pending, code: str) -> _Redeemed:
        """Return the tokens for a code."""
        found = await self._discover(provider)
        form = {
            "grant_type": "authorization_code",
            "code": code,
            "redirect_uri": pending.callback,
            "client_id": provider.client.client_id,
            "code_verifier": pending.verifier,
        }
        secret, authorization = provider.client.client_secret, ""
        if provider.url:
            secret = await self._secret_for(provider.url)
        if secret and _BASIC in found.token_endpoint_auth_methods_supported:
            pair = f"{quote_plus(provider.client.client_id)}:{quote_plus(secret)}"
            authorization = f"Basic {base64.b64encode(pair.encode()).decode()}"
        elif secret:
            form["client_secret"] = secret
        answer = await self._exchange(found.token_endpoint, form, authorization)
        return msgspec.json.decode(answer, type=_Redeemed)

    async def _take_role(
        self, provider: _Provider, tokens: _Redeemed, claims: _Claims, request: Request
    ) -> Mapping[str, Any]:
        """Return credentials of the first role, by name, that trusts the token."""
        principal = AdminPrincipal(NOBODY, self._clock.now(), request.scope, self._region)
        proof = {
            "WebIdentityToken": tokens.id_token,
            "WebIdentityAccessToken": tokens.access_token or "",
        }
        choices = [{"RoleArn": provider.client.role_arn, "DurationSeconds": str(_SESSION_S_MAX)}]
        if provider.url:
            roles = await self._directory.list(self._account, Kind.ROLE)
            roles = sorted(roles, key=lambda one: one.name)
            choices = [self._parameters(one, claims) for one in roles if provider.name in one.trust]
        mismatches = []
        for parameters in choices:
            try:
                answer = await self._assume(principal.to_iam(parameters | proof))
            except Denied as error:
                if not provider.url:
                    raise ConsoleError(403, "OpenIdNoRole", error.message) from error
                mismatches.append(f"{parameters['RoleArn']}: {error.__cause__ or error.message}")
                continue
            held: Mapping[str, Any] = answer["Credentials"]
            if len(held["SessionToken"]) > _TOKEN_CHARACTERS_MAX:
                raise ConsoleError(
                    400, "OpenIdFailed", "The token's claims and tags do not fit into a cookie."
                )
            return held
        summary = f"No role trusts the subject {claims.sub!r} of {provider.url}"
        raise ConsoleError(403, "OpenIdNoRole", ". ".join([summary, *mismatches[:_ROLES_SHOWN]]))

    def _parameters(self, role: Entity, claims: _Claims) -> dict[str, str]:
        name = session_name_for(claims.preferred_username or claims.email or claims.sub)
        return {
            "RoleArn": f"arn:aws:iam::{account_id_of(self._account)}:role{role.path}{role.name}",
            "RoleSessionName": name,
            "DurationSeconds": str(min(role.session_s_max, _SESSION_S_MAX)),
        }


def _authorization_query(provider: _Provider, pending: _Pending) -> dict[str, str]:
    scopes = ("openid", *provider.client.scopes)
    challenge = base64.urlsafe_b64encode(sha256(pending.verifier.encode()).digest())
    return {
        "response_type": "code",
        "scope": " ".join(dict.fromkeys(scopes)),
        "client_id": provider.client.client_id,
        "redirect_uri": pending.callback,
        "state": pending.state,
        "nonce": pending.nonce,
        "code_challenge": challenge.decode().rstrip("="),
        "code_challenge_method": "S256",
    }


def _with_query(url: str, query: Mapping[str, str]) -> str:
    """Append a query to a URL. Raises `ValueError` unless it is a plain HTTP or HTTPS URL."""
    is_plain = url.isascii() and url.isprintable() and " " not in url
    if urlsplit(url).scheme not in {"http", "https"} or not is_plain:
        raise ValueError(
            "the OIDC provider's authorization endpoint is not a valid HTTP or HTTPS URL"
        )
    return f"{url}{'&' if '?' in url else '?'}{urlencode(query)}"


def _claims_of(token: str) -> _Claims:
    """Return what a token says, whoever signed it. Raises `ValueError`."""
    text = token.split(".")[1] if token.count(".") == 2 else ""
    return msgspec.json.decode(
        base64.urlsafe_b64decode(text + "=" * (-len(text) % 4)), type=_Claims
    )


def _failure(request: Request, error: Exception) -> Response:
    code = error.code if isinstance(error, ConsoleError) else "OpenIdFailed"
    reason = str(error) or type(error).__name__
    _log.warning("sign_in_refused", peer=peer_address(request), openid=code, reason=reason)
    return _redirect(request, f"{_HOME}#/?problem={code}")


def _redirect(request: Request, location: str, pending: str = "") -> Response:
    """Return a redirect that stores or clears the pending login. `RedirectResponse` would re-encode the fragment."""
    response = Response(None, 303, {"Location": location, "Cache-Control": "no-store"})
    response.set_cookie(
        _COOKIE,
        pending,
        _LASTS_S if pending else 0,
        secure=is_tls(request),
        httponly=True,
        samesite="Lax",  # type: ignore[arg-type]  # not Strict: the callback is a cross-site navigation
    )
    return response
