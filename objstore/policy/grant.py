"""Records who saved a bucket replication rule, and the context of that request, so that it can be authorized again later."""

from __future__ import annotations

from msgspec import Struct

from objstore.policy.author import Author

__all__ = ["Grant", "RuleGrant"]


class Grant(Struct, frozen=True, array_like=True):
    """The principal that saved a replication rule, and the properties of its request that policy conditions can test."""

    author: Author
    session: str
    """The limits of its temporary credentials (`objstore.iam.sessions.limits_of`); empty for other keys."""
    peer: str
    scheme: str
    tls_version: str
    headers: tuple[tuple[str, str], ...]


class RuleGrant(Struct, frozen=True, array_like=True):
    """The replication rules for one destination that were saved by the same principal with the same request context."""

    destination: str
    grant: Grant
    rule_ids: tuple[str, ...]
    """Empty once the rules are gone. Versions that they selected can still be waiting."""
