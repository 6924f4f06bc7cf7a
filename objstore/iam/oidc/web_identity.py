"""OIDC tokens: verification against the providers of an account, or those in the settings."""

from __future__ import annotations

import re
from typing import Any, Final

import msgspec

from objstore.config.oidc import OidcSettings
from objstore.iam.claims import (
    Claims,
    incomplete_claims,
    is_reserved_issuer,
    read_claims,
    read_tags,
)
from objstore.iam.errors import QueryRefusal
from objstore.iam.oidc.issuer_keys import IssuerKeys
from objstore.iam.parameters import Parameters
from objstore.iam.state.directory import Directory
from objstore.iam.state.records import provider_arn
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.policy.caller import Caller, federated_caller, with_claims
from objstore.runtime.lazy_imports import jwt

__all__ = ["ExpiredIdentityToken", "InvalidIdentityToken", "WebIdentities", "WebIdentity"]

_TOKEN_CHARACTERS_MAX: Final = 20_000
_QUOTED_CHARACTERS_MAX: Final = 300
_CLOCK_SKEW_S: Final = 60
_PADDING: Final = " \t\r\n\ufeff"
"""SDKs send a token file as it is, with its final newline and byte order mark."""
_NOT_SIGNED: Final = "The token is not signed by a key that its identity provider publishes."
_SHARED_SECRET: Final = ("HS256", "HS384", "HS512")


class InvalidIdentityToken(QueryRefusal):
    """The token is malformed, or no registered provider issued it for this store."""

    code = "InvalidIdentityToken"


class ExpiredIdentityToken(QueryRefusal):
    """The token's `exp` has passed."""

    code = "ExpiredTokenException"


class _Standard(msgspec.Struct):
    """The claims that verification needs; times in seconds."""

    sub: str
    exp: float
    aud: str | list[str] = []
    azp: str | None = None
    nbf: float = 0
    iat: object = None

    @property
    def audiences(self) -> list[str]:
        return [self.aud] if isinstance(self.aud, str) else self.aud


class WebIdentity(msgspec.Struct, frozen=True):
    """The subject of a verified token."""

    provider: str
    """ARN of the OIDC provider."""
    subject: str
    issuer: str
    """Its URL."""
    client_id: str
    claims: Claims
    caller: Caller
    tag_parameters: dict[str, str]
    """The token's session tags, in the form that AssumeRole takes them."""

    def tagged(self, parameters: Parameters) -> Parameters:
        """Return the request's parameters with the token's tags in place of its own, which anyone could have written."""
        kept = {
            name: parameters.get(name) or ""
            for name in parameters.names()
            if not name.startswith(("Tags.", "TagKeys.", "TransitiveTagKeys."))
        }
        return Parameters(kept | self.tag_parameters)


class WebIdentities:
    """Verifies tokens."""

    def __init__(self, directory: Directory, keys: IssuerKeys) -> None:
        self._directory = directory
        self._keys = keys

    async def verify(self, account_id: str, token: str, now: Instant) -> WebIdentity:
        """Return the subject of a token. Raises `InvalidIdentityToken` or another `QueryRefusal`."""
        token = token.strip(_PADDING)
        payload = _parse(token)
        found = self._directory.provider(account_id, str(payload.get("iss")))
        if found is None:
            raise InvalidIdentityToken(
                "No OpenIDConnect provider found in your account for the token's issuer. "
                f"Its iss is {_quoted(payload.get('iss'))}, which must equal the provider's URL."
            )
        account, provider = found
        if is_reserved_issuer(provider.name):  # only older versions accepted such a provider
            raise InvalidIdentityToken(
                f"The provider's name, {provider.name}, is a reserved condition key prefix."
            )
        _require_public_key(token)
        if not await self._keys.has_signed(provider.url, token, now):
            raise InvalidIdentityToken(_NOT_SIGNED)
        standard = _standard_claims(payload)
        audience = _client_id(standard, provider.client_ids)
        _check_times(standard, now)
        arn = provider_arn(account_id, provider.name)
        claims = read_claims(payload, audience)
        caller = federated_caller(account, account_id, provider=arn)
        return WebIdentity(
            provider=arn,
            subject=standard.sub,
            issuer=provider.url,
            client_id=audience,
            claims=claims,
            caller=with_claims(caller, arn, claims.values, claims.unknown),
            tag_parameters=_tag_parameters(payload),
        )

    async def verify_configured(
        self, provider: OidcSettings, token: str, access_token: str, now: Instant
    ) -> dict[str, Any]:
        """Return the claims of a token of a provider in the settings.

        As on MinIO, any `iss` is valid by default: Keycloak writes the address under which each client reached it.
        """
        token = token.strip(_PADDING)
        payload = _parse(token)
        self._require_matching_role(provider, payload)
        _require_public_key(token)
        if not await self._keys.has_signed(provider.config_url, token, now, is_configured=True):
            raise InvalidIdentityToken(_NOT_SIGNED)
        standard = _standard_claims(payload)
        _client_id(standard, (provider.client_id,))
        _check_times(standard, now)
        if not (standard.sub and standard.aud):
            raise InvalidIdentityToken("The token needs the claims sub and aud.")
        if provider.issuer not in ("", payload.get("iss")):
            raise InvalidIdentityToken(
                f"The token's issuer is not {provider.issuer}. Its iss is {_quoted(payload.get('iss'))}."
            )
        if not provider.claim_userinfo:
            return payload
        if not re.fullmatch(r"[!-~]+", access_token):
            raise InvalidIdentityToken("This provider also needs WebIdentityAccessToken.")
        try:
            more = await self._keys.user_info(provider.config_url, access_token)
        except (OSError, ValueError, RecursionError) as error:
            raise InvalidIdentityToken(f"The UserInfo request failed: {error}") from error
        if more.get("sub") != standard.sub:
            raise InvalidIdentityToken("WebIdentityAccessToken belongs to another user.")
        return _completed(payload, more)

    def _require_matching_role(self, selected: OidcSettings, payload: dict[str, Any]) -> None:
        """Blame the RoleArn, and not the signature or the audience, if the token is for another provider in the settings."""
        audience = payload.get("aud")
        clients = [payload.get("azp"), *(audience if isinstance(audience, list) else [audience])]
        if selected.client_id in clients:
            return
        for other in self._directory.oidc.providers.values():
            if other.client_id in clients:
                advice = f"Send the RoleArn {other.role_arn}" if other.role_arn else "Omit RoleArn"
                raise InvalidIdentityToken(
                    f"The token is for the client {other.client_id!r}, "
                    f"but the RoleArn is missing or does not select its provider. {advice}."
                )


def _completed(payload: dict[str, Any], user_info: dict[str, Any]) -> dict[str, Any]:
    """Add the claims of the UserInfo endpoint. One that the token has left out is complete if that endpoint has all of it."""
    left_out = incomplete_claims(payload)
    supplied = {
        name for name in user_info if name.lower() in left_out and user_info[name] is not None
    }
    missing = left_out - {name.lower() for name in supplied} | incomplete_claims(user_info)
    merged = user_info | payload | {name: user_info[name] for name in supplied}
    return merged | {"_claim_names": sorted(missing), "hasgroups": False}


def _quoted(claim: object) -> str:
    return ascii(claim)[:_QUOTED_CHARACTERS_MAX]


def _tag_parameters(payload: dict[str, Any]) -> dict[str, str]:
    """Return the validated session tags of a token."""
    parameters = {}
    try:
        tags, transitive_keys = read_tags(payload)
        for number, (key, value) in enumerate(tags, 1):
            parameters[f"Tags.member.{number}.Key"] = key
            parameters[f"Tags.member.{number}.Value"] = value
        for number, key in enumerate(transitive_keys, 1):
            parameters[f"TransitiveTagKeys.member.{number}"] = key
        Parameters(parameters).tags()
    except (ValueError, QueryRefusal) as error:
        raise InvalidIdentityToken(
            f"The session tags in the token are not valid: {error}"
        ) from error
    return parameters


def _parse(token: str) -> dict[str, Any]:
    """Return the claims of a token without verifying them."""
    if len(token) > _TOKEN_CHARACTERS_MAX:
        raise InvalidIdentityToken("The token is too long.")
    try:
        jwt.get_unverified_header(token)  # Older releases of PyJWT validate the header only here.
        payload = jwt.PyJWS().decode(token, options={"verify_signature": False})
        return msgspec.json.decode(payload, type=dict[str, Any])
    except (jwt.PyJWTError, ValueError, RecursionError) as error:
        raise InvalidIdentityToken("The ID Token provided is not a valid JWT.") from error


def _require_public_key(token: str) -> None:
    """Reject a token that no published key could verify. Its issuer may have no key set at all."""
    if (algorithm := jwt.get_unverified_header(token).get("alg")) in _SHARED_SECRET:
        raise InvalidIdentityToken(
            f"The token is signed with a shared secret ({algorithm}), which is not accepted. "
            "Select an RSA or ECDSA signing key at the identity provider."
        )


def _standard_claims(payload: dict[str, Any]) -> _Standard:
    try:
        return msgspec.convert(payload, _Standard)
    except msgspec.ValidationError as error:
        raise InvalidIdentityToken(f"The claims of the token are not valid: {error}") from error


def _client_id(claims: _Standard, client_ids: tuple[str, ...]) -> str:
    """Return the registered client that a token is for. As on AWS, `azp` comes before `aud`."""
    for name in (claims.azp, *claims.audiences):
        if name is not None and name in client_ids:
            return name
    raise InvalidIdentityToken(
        "Incorrect token audience: neither azp nor aud is a client ID of the provider. "
        f"Its aud is {_quoted(claims.aud)}"
        + (f", and its azp is {_quoted(claims.azp)}." if claims.azp else ".")
    )


def _check_times(claims: _Standard, now: Instant) -> None:
    if now >= claims.exp * MS_PER_SECOND:
        raise ExpiredIdentityToken("Token must not be expired")
    issued = claims.iat if isinstance(claims.iat, int | float) else 0
    if now < (max(claims.nbf, issued) - _CLOCK_SKEW_S) * MS_PER_SECOND:
        raise InvalidIdentityToken("The token is not valid yet.")
