"""Records which principal saved a configuration, so that this principal's permissions can be checked again later."""

from __future__ import annotations

from msgspec import Struct

from objstore.model.names import CanonicalId
from objstore.policy.caller import Caller

__all__ = ["Author", "author_of"]


class Author(Struct, frozen=True, array_like=True):
    """Identifies the account, user, role or service account that saved a configuration, even after its credentials expire."""

    account: CanonicalId
    name: str
    """The account or user name at the time when the configuration was saved; `<role>/<session>` for an assumed role."""
    entity_id: str = ""
    """The unique ID of the IAM user or role that saved the configuration; empty if an account's root user saved it."""
    service_account: str = ""
    """The access key ID of the service account that saved the configuration; empty if no service account was used."""


def author_of(caller: Caller) -> Author:
    identity, temporary = caller.identity, caller.temporary
    entity_id = "" if caller.principal.is_account else caller.facts["aws:userid"][0]
    key = identity.access_key if temporary is not None and temporary.is_service_account else ""
    return Author(identity.canonical_id, identity.name, entity_id.partition(":")[0], key)
