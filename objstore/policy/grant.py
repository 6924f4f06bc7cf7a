"""The stored authority of a replication rule: who saved it, and under which conditions."""

from __future__ import annotations

from msgspec import Struct

from objstore.policy.author import Author

__all__ = ["Grant", "RuleGrant"]


class Grant(Struct, frozen=True, array_like=True):
    """An author, with the properties of its request that policy conditions can read."""

    author: Author
    session: str
    """The limits of its temporary credentials (`objstore.iam.sessions.limits_of`); empty for other keys."""
    peer: str
    scheme: str
    tls_version: str
    headers: tuple[tuple[str, str], ...]


class RuleGrant(Struct, frozen=True, array_like=True):
    """The rules of one destination that have the same grant."""

    destination: str
    grant: Grant
    rule_ids: tuple[str, ...]
    """Empty once the rules are gone. Versions that they selected can still be waiting."""
