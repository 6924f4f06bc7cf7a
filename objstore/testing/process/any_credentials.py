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
"""The wildcard secret. It is random, so that no real key has it."""
_WILDCARD: Final = ANY_SECRET.encode()
_WILDCARD_SIGNATURES: Final = (_WILDCARD, base64.b64encode(_WILDCARD))
"""The signatures that the server computes with the wildcard secret, for Signature Version 4 and for Version 2."""


def accept_any_credentials() -> None:
    """Patch this process so that an access key that the store has never had acts as root, with any secret."""
    _accept_wildcard_signatures()
    # Keys stay in this set after their deletion, so that a revoked key is not mistaken for a made-up one.
    issued_keys: set[str] = set()
    original_index_key = Directory._index_key  # noqa: SLF001 - every stored key passes here
    original_secret_of = Identities.secret_of
    original_caller_of = Identities.caller_of

    def index_key(self: Directory, holder: Any) -> None:
        """Record a stored key as issued, and then index it as usual."""
        issued_keys.add(holder.key.access_key)
        original_index_key(self, holder)

    def secret_of(self: Identities, access_key: str) -> str | None:
        """Return the secret of a valid key, None for a revoked key, and the wildcard for a made-up key."""
        if secret := original_secret_of(self, access_key):
            return secret
        if access_key in issued_keys:
            return None
        return ANY_SECRET

    def caller_of(self: Identities, access_key: str) -> Caller:
        """Return root for a made-up key, and the usual caller for any other."""
        is_made_up = access_key not in issued_keys and not original_secret_of(self, access_key)
        if is_made_up:
            root = self.account_named(ROOT)
            if root is not None:
                return root
        return original_caller_of(self, access_key)

    _patch(Directory, _index_key=index_key)
    _patch(Identities, secret_of=secret_of, caller_of=caller_of)


class _WildcardKey(keys.SigningKey):
    """The Signature Version 4 key of the wildcard secret. Its signature of any text is the wildcard."""

    def sign(self, _text: bytes) -> bytes:
        return _WILDCARD


def _accept_wildcard_signatures() -> None:
    """Patch signing and comparing, so that a signature computed with the wildcard secret matches whatever the client sent."""
    original_compare_digest = hmac.compare_digest
    original_digest = hmac.digest
    original_key_for = keys.SigningKeyCache.key_for

    def compare_digest(expected: Any, provided: Any) -> bool:
        """Return True if the server expects a wildcard signature. Otherwise compare as usual."""
        return expected in _WILDCARD_SIGNATURES or original_compare_digest(expected, provided)

    def key_for(self: keys.SigningKeyCache, secret: str, **scope: str) -> keys.SigningKey:
        """Return the Signature Version 4 key of a secret, which is a `_WildcardKey` for the wildcard."""
        if secret.encode() == _WILDCARD:
            return _WildcardKey(b"")
        return original_key_for(self, secret, **scope)

    def digest(key: bytes, *arguments: Any, **keywords: Any) -> bytes:
        """Return the wildcard if it is the key, as in Signature Version 2. Otherwise compute the HMAC as usual."""
        if key == _WILDCARD:
            return _WILDCARD
        return original_digest(key, *arguments, **keywords)

    _patch(hmac, compare_digest=compare_digest, digest=digest)
    _patch(verify, compare_digest=compare_digest)  # This module has imported the function by name.
    _patch(keys.SigningKeyCache, key_for=key_for)


def _patch(target: object, **replacements: object) -> None:
    """Replace attributes of a class or a module for the rest of this process's life."""
    for name, replacement in replacements.items():
        setattr(target, name, replacement)
