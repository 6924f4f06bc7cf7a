"""Records which principal saved a bucket replication rule, so that the rule can be authorized again as that principal later."""

from __future__ import annotations

from msgspec import Struct

from objstore.policy.author import Author

__all__ = ["Grant", "RuleGrant"]


class Grant(Struct, frozen=True, array_like=True):
    """The principal that saved a replication rule, and the properties of its request that policy conditions can test."""

    author: Author
    session: str
    """The session policies, tags and claims of the principal that saved the rule, as JSON; empty if it used no session."""
    peer: str
    scheme: str
    tls_version: str
    headers: tuple[tuple[str, str], ...]


class RuleGrant(Struct, frozen=True, array_like=True):
    """The replication rules for one destination that were saved by the same principal with the same request context."""

    destination: str
    grant: Grant
    rule_ids: tuple[str, ...]
    """The IDs of the replication rules that this principal saved; empty if all have since been removed or replaced.

    The record is kept even then, because object versions that those rules selected may still be waiting for replication.
    """
