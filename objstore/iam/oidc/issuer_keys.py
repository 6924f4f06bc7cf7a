"""Signing keys of OIDC issuers: fetched only from hosts that an administrator allowed, and cached through outages.

Registering an issuer allows requests to its host and port. Its discovery document could name any address that the server can
reach, so keys elsewhere are fetched only from `issuer_key_hosts`, over TLS. Only a provider in the settings,
which the operator controls, can name any host. Nothing in a token chooses an address.

Every key set that is fetched replaces the cached one, so a withdrawn key stops working at the next refresh. A failed fetch
keeps the cached keys for a limited time. Fetches are rate-limited: forged tokens must not flood the issuer.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterator
from dataclasses import dataclass, field
from ipaddress import ip_address
from math import inf
from typing import Any, Final, NamedTuple
from urllib.parse import SplitResult, urlsplit

import msgspec
import structlog
from msgspec.structs import replace

from objstore.iam.errors import InvalidInput, QueryRefusal
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.runtime.lazy_imports import jwt

__all__ = [
    "DISCOVERY",
    "Fetch",
    "IdpCommunicationError",
    "IssuerKeys",
    "KeyRequest",
    "Published",
    "issuer_name",
    "may_ask",
]

Fetch = Callable[..., Awaitable[bytes]]
"""Returns the document at a URL, following no redirection. Raises `OSError` where there is none, within seconds."""

DISCOVERY: Final = "/.well-known/openid-configuration"
"""Path of the discovery document, below the issuer's URL."""
_REFRESH_MS: Final = 300 * MS_PER_SECOND
_OUTAGE_MS_MAX: Final = 24 * 3600 * MS_PER_SECOND
"""How long keys stay valid after the last successful fetch."""
_RETRY_MS: Final = 10 * MS_PER_SECOND
_URL_CHARACTERS_MAX: Final = 255
_RSA_BITS_MIN: Final = 2048
"""RFC 7518, section 3.3."""
_ALGORITHMS: Final = {
    ("RSA", None): ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    ("EC", "P-256"): ("ES256",),
    ("EC", "P-384"): ("ES384",),
    ("EC", "P-521"): ("ES512",),
    ("OKP", "Ed25519"): ("EdDSA",),
    ("OKP", "Ed448"): ("EdDSA",),
}
"""By key type and curve. Only asymmetric algorithms, so that a public key can never serve as a shared secret."""
_log = structlog.get_logger("objstore.iam")


class IdpCommunicationError(QueryRefusal):
    """The issuer's keys could not be fetched."""

    code = "IDPCommunicationError"


class _Discovery(msgspec.Struct):
    jwks_uri: str
    userinfo_endpoint: str | None = None


class _KeySet(msgspec.Struct):
    keys: list[Any]


_KEY_SETS: Final = msgspec.json.Decoder(_KeySet)
_NO_KEYS: Final = b'{"keys": []}'


class _KeyUsage(msgspec.Struct):
    """The members of a JWK that say what it may verify (RFC 7517, section 4)."""

    kty: str
    crv: str | None = None
    kid: str | None = None
    alg: str | None = None
    use: str | None = None
    key_ops: list[str] | None = None


class _Key(NamedTuple):
    key_id: str | None
    algorithm: str
    public_key: Any


class KeyRequest(NamedTuple):
    """For a provider in the settings (`is_configured`), `issuer` is the URL of its discovery document."""

    issuer: str
    is_configured: bool
    now: Instant


class Published(msgspec.Struct, frozen=True, kw_only=True):
    """What an issuer has published, and the outcome of the last fetch."""

    key_set: bytes = _NO_KEYS
    userinfo_url: str = ""
    fetched_at: float = -inf
    tried_at: float = -inf
    error: str = ""


@dataclass(slots=True)
class _Cache:
    published: Published = field(default_factory=Published)
    keys: tuple[_Key, ...] = ()
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)


class IssuerKeys:
    """Verifies token signatures with the published keys of issuers."""

    def __init__(self, fetch: Fetch, key_hosts: Collection[str] = ()) -> None:
        """Take the hosts, with a port where it is not 443, that may have keys of issuers beside the issuers themselves."""
        self._fetch = fetch
        self._key_hosts = key_hosts
        self._caches: defaultdict[tuple[str, bool], _Cache] = defaultdict(_Cache)
        self.source: Callable[[KeyRequest], Awaitable[Published]] = self._download
        """A worker replaces this with `refresh` of its main process."""

    async def has_signed(
        self, issuer: str, token: str, now: Instant, *, is_configured: bool = False
    ) -> bool:
        """Return whether a registered issuer signed a token. Raises `IdpCommunicationError` if that cannot be known.

        For a provider in the settings (`is_configured`), `issuer` is the URL of its discovery document.
        """
        cache = self._caches[issuer, is_configured]
        # This includes a recent failed fetch: during an outage, tokens with a cached key do not wait for every retry.
        if abs(now - cache.published.tried_at) < _REFRESH_MS and _verifies(cache, token, now):
            return True
        published = await self.refresh(KeyRequest(issuer, is_configured, now))
        if _verifies(cache, token, now):
            return True
        if published.error:
            raise IdpCommunicationError(published.error)
        return False

    async def user_info(self, config_url: str, access_token: str) -> dict[str, Any]:
        """Return the UserInfo claims from a provider in the settings, after `has_signed`. Raises `OSError` or `ValueError`."""
        url = self._caches[config_url, True].published.userinfo_url
        may_ask(url, config_url, None)
        document = await self._fetch(url, None, f"Bearer {access_token}")
        return msgspec.json.decode(document, type=dict[str, Any])

    async def refresh(self, request: KeyRequest) -> Published:
        """Update the cache of an issuer, unless the last attempt is too recent, and return its content."""
        cache = self._caches[request.issuer, request.is_configured]
        async with cache.lock:
            if not -_REFRESH_MS < request.now - cache.published.tried_at < _RETRY_MS:
                published = await self.source(request)
                cache.keys, cache.published = tuple(_usable(published.key_set)), published
            return cache.published

    async def _download(self, request: KeyRequest) -> Published:
        issuer, is_configured, now = request
        known = replace(self._caches[issuer, is_configured].published, tried_at=now)
        try:
            url = issuer if is_configured else issuer.rstrip("/") + DISCOVERY
            found = msgspec.json.decode(await self._fetch(url), type=_Discovery)
            known = replace(known, userinfo_url=found.userinfo_endpoint or "")
            if may_ask(found.jwks_uri, issuer, None if is_configured else self._key_hosts):
                key_set = await self._fetch(found.jwks_uri)
                _KEY_SETS.decode(key_set)  # A malformed document must not replace the cached keys.
                return replace(known, key_set=key_set, fetched_at=now, error="")
            known = replace(known, key_set=_NO_KEYS)
            problem = f"The signing keys (JWKS) of {issuer} are on a host that is not listed in issuer_key_hosts."
        except (OSError, ValueError, RecursionError) as error:
            problem = f"Cannot fetch the keys of {issuer}: {str(error) or type(error).__name__}"
        _log.warning("issuer_keys_not_fetched", issuer=issuer, cause=problem)
        return replace(known, error=problem)


def _usable(key_set: bytes) -> Iterator[_Key]:
    """Yield the signature keys of a key set. Others, such as Keycloak's encryption key, are skipped."""
    for jwk in _KEY_SETS.decode(key_set).keys:
        try:
            usage = msgspec.convert(jwk, _KeyUsage)
            possible = _ALGORITHMS.get((usage.kty, usage.crv or None), ())
            algorithms = tuple(name for name in possible if not usage.alg or name == usage.alg)
            is_for_signatures = usage.use in {None, "sig"} and "verify" in (
                usage.key_ops or ["verify"]
            )
            if algorithms and is_for_signatures and "d" not in jwk:
                key = jwt.PyJWK(jwk, algorithms[0]).key
                if usage.kty != "RSA" or key.key_size >= _RSA_BITS_MIN:
                    for algorithm in algorithms:
                        yield _Key(usage.kid, algorithm, _for_verifying(key, algorithm))
        except (ValueError, TypeError, jwt.PyJWTError):
            continue


def _for_verifying(public_key: Any, algorithm: str) -> Any:
    """Return a key in the form that PyJWT wants. Since release 2.16, that is a key that is bound to its algorithm."""
    return jwt.Key.load(public_key, algorithm) if hasattr(jwt, "Key") else public_key


def _verifies(cache: _Cache, token: str, now: Instant) -> bool:
    """Return whether a cached key signed a token. A token without `kid` is tried with every key."""
    if now - cache.published.fetched_at >= _OUTAGE_MS_MAX:
        return False
    key_id = jwt.get_unverified_header(token).get("kid")
    verifier = jwt.PyJWS()
    for key in cache.keys:
        if key_id in {None, key.key_id}:
            try:
                verifier.decode(token, key.public_key, [key.algorithm])
            except jwt.PyJWTError:
                continue
            return True
    return False


def may_ask(url: str, issuer: str, key_hosts: Collection[str] | None) -> bool:
    """Tell whether the server may send a request to where an issuer says. Raises `ValueError` for what is no URL.

    If `key_hosts` is None, every host is allowed, but a step from HTTPS to HTTP raises too.
    """
    place = urlsplit(url)
    if key_hosts is None:
        if not place.hostname or place.scheme not in {"https", urlsplit(issuer).scheme}:
            raise ValueError(f"the discovery document has {url!r} in place of an HTTPS URL")
        return True
    if _origin(place) == _origin(urlsplit(issuer)):
        return True
    is_safe = place.scheme == "https" or (place.scheme == "http" and _is_loopback(place))
    name = place.netloc.lower().removesuffix(":443")
    return is_safe and name in {host.lower() for host in key_hosts}


def issuer_name(url: str) -> str:
    """Return how ARNs and conditions call an issuer: its URL without the scheme. Raises `InvalidInput` for one that cannot be."""
    try:
        parts = urlsplit(url)
        is_encrypted = parts.scheme == "https" or (parts.scheme == "http" and _is_loopback(parts))
        port = parts.port
    except ValueError as error:
        raise InvalidInput("Invalid Open ID Connect Provider URL") from error
    is_plain = url.isascii() and url.isprintable() and not set(url) & set(" ?#@\\")
    if not (is_encrypted and parts.hostname and is_plain) or port == 0:
        raise InvalidInput(
            "Invalid Open ID Connect Provider URL: it must use https (http only for localhost) and have no query"
        )
    if len(url) > _URL_CHARACTERS_MAX:
        raise InvalidInput(f"A provider URL can have at most {_URL_CHARACTERS_MAX} characters.")
    return url.partition("://")[2]


def _is_loopback(parts: SplitResult) -> bool:
    if parts.hostname == "localhost":
        return True
    try:
        return ip_address(parts.hostname or "").is_loopback
    except ValueError:
        return False


def _origin(parts: SplitResult) -> tuple[str, str | None, int | None]:
    default = {"https": 443, "http": 80}.get(parts.scheme)
    return parts.scheme, parts.hostname, parts.port or default
