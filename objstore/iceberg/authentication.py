"""Authentication of catalog requests: OAuth client credentials with bearer tokens, and Signature Version 4.

A bearer token names an access key, an expiry time and the session token of temporary credentials, under a MAC. Each request looks
up the key again, so its present policies, its revocation and every limit of its session apply.
"""

from __future__ import annotations

import base64
import binascii
import hmac
import re
from collections.abc import Mapping, MutableMapping
from typing import Any, Final
from urllib.parse import parse_qsl, quote_from_bytes

from objstore.api.edge import Edge
from objstore.iam.state.directory import Directory
from objstore.iceberg.documents import Json
from objstore.iceberg.errors import BadRequest, NotAuthorized, public_message
from objstore.model.errors import Denied, InvalidRequest
from objstore.model.instant import MS_PER_SECOND
from objstore.observability import audit
from objstore.policy.caller import Caller
from objstore.s3.signature import Authenticator, RegionPolicy, SignedParts, SigningKeyCache

__all__ = ["Authentication", "UnsupportedGrant", "parse_form"]

TOKEN_S: Final = 3600
_SERVICES: Final = ("s3tables", "execute-api")
"""The signing names of S3 Tables, and the default of Iceberg's clients."""
_SERVICE: Final = re.compile(rb"/([a-z0-9-]+)/aws4_request")
_BEARER: Final = re.compile(r"([\w=-]+)~([0-9]{1,15})~([0-9a-f]+)~([\w=-]*)", re.ASCII)
_FIELDS_MAX: Final = 50
_EXCHANGE: Final = "urn:ietf:params:oauth:grant-type:token-exchange"
_INVALID_TOKEN: Final = "The token is invalid or has expired. Request a new one."  # noqa: S105 - a message


class UnsupportedGrant(BadRequest):
    """The token request has another grant type than client credentials."""


class Authentication:
    """Finds the caller of a request, and issues bearer tokens."""

    def __init__(self, edge: Edge, directory: Directory, public_host: str) -> None:
        self._identities = edge.identities
        self._clock = edge.clock
        self._directory = directory
        self._signatures = {
            service.encode(): Authenticator(
                edge.identities,
                SigningKeyCache(service=service),
                RegionPolicy(edge.region, service=service),
                public_host=public_host,
            )
            for service in _SERVICES
        }

    def before_body(self, authorization: bytes) -> Caller | None:
        """Return the holder of a bearer token, or None for a signature, which covers the body."""
        scheme, _, token = authorization.partition(b" ")
        if scheme == b"AWS4-HMAC-SHA256":
            return None
        if scheme.lower() != b"bearer":
            raise NotAuthorized(
                "Configure the client with credential=ACCESS_KEY:SECRET_KEY, or with SigV4 for the service s3tables."
            )
        found = _BEARER.fullmatch(token.decode("latin-1"))
        if found is None:
            raise NotAuthorized(_INVALID_TOKEN)
        access_key, expires, session_token = _decoded(found[1]), int(found[2]), found[4]
        mac = self._mac(access_key, expires, session_token)
        if mac is None or not hmac.compare_digest(mac, found[3]) or self._clock.now() >= expires:
            raise NotAuthorized(_INVALID_TOKEN)
        return self._caller(access_key, session_token)

    def signer(self, scope: MutableMapping[str, Any], authorization: bytes, body: bytes) -> Caller:
        """Verify a signature. Services other than S3 sign the path after encoding it a second time."""
        found = _SERVICE.search(authorization)
        authenticator = self._signatures.get(found[1] if found else b"")
        if authenticator is None:
            raise NotAuthorized(f"Sign for the service {' or '.join(_SERVICES)}.")
        path = quote_from_bytes(scope["raw_path"]).encode()
        parts = SignedParts(scope["method"], path, scope["query_string"], scope["headers"])
        try:
            proof = authenticator.authenticate_read(parts, body, now=self._clock.now())
        except (Denied, InvalidRequest) as error:
            raise NotAuthorized(public_message(error)) from error
        if proof is None:
            raise NotAuthorized("The request is not signed.")
        return self._caller(proof.access_key, proof.session_token or "")

    def issue_token(self, form: Mapping[str, str], authorization: bytes) -> Json:
        """Serve the token endpoint. A token cannot renew itself, so a token exchange also needs the client's credentials."""
        access_key, secret = form.get("client_id", ""), form.get("client_secret", "")
        scheme, _, basic = authorization.decode("latin-1").partition(" ")
        if not secret and scheme.lower() == "basic":
            access_key, _, secret = _decoded(basic).partition(":")
        grant = form.get("grant_type")
        if grant != "client_credentials" and not (grant == _EXCHANGE and secret):
            raise UnsupportedGrant("Send grant_type=client_credentials and the keys in the body.")
        audit.note_access_key(access_key)
        session_token = self._verify_secret(access_key, secret)
        caller, now = self._caller(access_key, session_token), self._clock.now()
        expires = now + TOKEN_S * MS_PER_SECOND
        if caller.temporary is not None:
            expires = min(expires, caller.temporary.expires)
        name = base64.urlsafe_b64encode(access_key.encode()).decode()
        mac = self._mac(access_key, expires, session_token)
        return {
            "access_token": f"{name}~{expires}~{mac}~{session_token}",
            "token_type": "bearer",
            "expires_in": (expires - now) // MS_PER_SECOND,
            "issued_token_type": "urn:ietf:params:oauth:token-type:access_token",
        }

    def _verify_secret(self, access_key: str, given: str) -> str:
        """Return the session token that follows the secret of temporary credentials after a colon."""
        known = self._identities.secret_of(access_key)
        secret, _, session_token = given.rpartition(":")
        for candidate, token in ((given, ""), (secret, session_token)):
            if known is not None and hmac.compare_digest(known.encode(), candidate.encode()):
                return token
        raise NotAuthorized("The access key or the secret key is wrong.")

    def _mac(self, access_key: str, expires: int, session_token: str) -> str | None:
        """It changes when the key is replaced or deactivated. None for a key that is not usable."""
        binding = self._directory.binding(access_key) or self._identities.secret_of(access_key)
        if binding is None:
            return None
        signed = ("iceberg bearer token", access_key, expires, session_token, binding)
        return self._directory.sealer.derive(repr(signed))

    def _caller(self, access_key: str, session_token: str) -> Caller:
        try:
            if session_token:
                caller = self._identities.session_of(access_key, session_token, self._clock.now())
            else:
                caller = self._identities.caller_of(access_key)
        except (Denied, InvalidRequest) as error:
            raise NotAuthorized(
                f"{public_message(error)} Temporary credentials need their session token, as in ACCESS_KEY:SECRET_KEY:TOKEN."
            ) from error
        audit.note_caller(caller)
        return caller


def parse_form(text: bytes) -> dict[str, str]:
    """Parse a query string or a form."""
    try:
        pairs = parse_qsl(
            text.decode(), keep_blank_values=True, errors="strict", max_num_fields=_FIELDS_MAX
        )
    except ValueError as error:
        raise BadRequest("The parameters are not valid UTF-8, or there are too many.") from error
    return dict(pairs)


def _decoded(text: str) -> str:
    try:
        return base64.urlsafe_b64decode(text).decode()
    except (binascii.Error, ValueError) as error:
        raise NotAuthorized("The Authorization header is malformed.") from error
