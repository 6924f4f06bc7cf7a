"""Made-up credentials for a throwaway server: an access key that the store has never had acts as root, with any secret.

The product has no way to skip a signature, so the process is patched. Such a key gets a wildcard as its secret. Every signature
made with it is the wildcard too, and matches anything. Real keys, including revoked ones, are checked as usual. A declared key
whose secret is absent gets the wildcard too, but keeps its own permissions.
"""

from __future__ import annotations

import base64
import hmac
import secrets
from typing import Any, Final

from objstore.iam.state.directory import Directory
from objstore.policy.caller import Caller
from objstore.s3.signature import keys, verify
from objstore.service.access.identities import ROOT, Identities

__all__ = ["ANY_SECRET", "accept_any_credentials"]

ANY_SECRET: Final = secrets.token_hex(16)
_WILDCARD: Final = ANY_SECRET.encode()
_SIGNATURES: Final = (_WILDCARD, base64.b64encode(_WILDCARD))
"""Of Signature Versions 4 and 2."""


def accept_any_credentials() -> None:
    _match_wildcards()
    issued: set[str] = set()
    index_key = Directory._index_key  # noqa: SLF001 - every stored key passes here
    secret_of, caller_of = Identities.secret_of, Identities.caller_of

    def remember(self: Directory, holder: Any) -> None:
        issued.add(holder.key.access_key)
        index_key(self, holder)

    def secret(self: Identities, access_key: str) -> str | None:
        return secret_of(self, access_key) or (None if access_key in issued else ANY_SECRET)

    def caller(self: Identities, access_key: str) -> Caller:
        is_made_up = access_key not in issued and not secret_of(self, access_key)
        root = self.account_named(ROOT) if is_made_up else None
        return root or caller_of(self, access_key)

    _patch(Directory, _index_key=remember)
    _patch(Identities, secret_of=secret, caller_of=caller)


class _WildcardKey(keys.SigningKey):
    def sign(self, _text: bytes) -> bytes:
        return _WILDCARD


def _match_wildcards() -> None:
    compare, digest, key_for = hmac.compare_digest, hmac.digest, keys.SigningKeyCache.key_for

    def matches(expected: Any, provided: Any) -> bool:
        return expected in _SIGNATURES or compare(expected, provided)

    def signing_key(self: keys.SigningKeyCache, secret: str, **scope: str) -> keys.SigningKey:
        return _WildcardKey(b"") if secret.encode() == _WILDCARD else key_for(self, secret, **scope)

    def sign(key: bytes, *rest: Any, **named: Any) -> bytes:
        return key if key == _WILDCARD else digest(key, *rest, **named)

    _patch(hmac, compare_digest=matches, digest=sign)
    _patch(verify, compare_digest=matches)
    _patch(keys.SigningKeyCache, key_for=signing_key)


def _patch(owner: object, **replacements: object) -> None:
    for name, replacement in replacements.items():
        setattr(owner, name, replacement)
