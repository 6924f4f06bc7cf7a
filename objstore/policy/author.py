"""A stored reference to the principal that saved a configuration, so that its permissions can be checked again later."""

from __future__ import annotations

from msgspec import Struct

from objstore.model.names import CanonicalId
from objstore.policy.caller import Caller

__all__ = ["Author", "author_of"]


class Author(Struct, frozen=True, array_like=True):
    """Identifies an account, user, role or service account. Unlike an access key or session, it does not expire."""

    account: CanonicalId
    name: str
    """The name of the account or user when it saved the configuration, or `<role>/<session>`."""
    entity_id: str = ""
    """The ID of the user or the role; empty for an account."""
    service_account: str = ""
    """The access key, if the caller used a service account."""


def author_of(caller: Caller) -> Author:
    identity, temporary = caller.identity, caller.temporary
    entity_id = "" if caller.principal.is_account else caller.facts["aws:userid"][0]
    key = identity.access_key if temporary is not None and temporary.is_service_account else ""
    return Author(identity.canonical_id, identity.name, entity_id.partition(":")[0], key)
