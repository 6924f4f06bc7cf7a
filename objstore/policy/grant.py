"""Records which principal saved a bucket replication rule, so that the rule can be authorized again as that principal later."""

from __future__ import annotations

from msgspec import Struct

from objstore.policy.author import Author

__all__ = ["Grant", "RuleGrant"]


class Grant(Struct, frozen=True, array_like=True):
    """The principal that saved a replication rule, and details of the request that saved it, such as the client's address.

    Policy conditions can test these details when the rule is authorized again later.
    """

    author: Author
    session: str
    """The session policies, tags and claims of the principal that saved the rule, as JSON; empty if it used no session."""
    peer: str
    scheme: str
    tls_version: str
    headers: tuple[tuple[str, str], ...]


class RuleGrant(Struct, frozen=True, array_like=True):
    """Records which principal saved a group of replication rules. They have the same destination and the same request details."""

    destination: str
    grant: Grant
    rule_ids: tuple[str, ...]
    """The IDs of the replication rules that this record authorizes; empty if all have since been deleted or replaced.

    The latest such records of a destination are kept, because versions that their rules selected may still await replication.
    """
