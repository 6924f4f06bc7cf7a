"""The rate limits of principals. Each is a field of its principal's record, and so is renamed, backed up and deleted with it."""

from __future__ import annotations

from objstore.iam.state.record_store import Record
from objstore.iam.state.records import Account, Entity, Kind, LdapIdentity, Provider, account_id_of
from objstore.model.names import CanonicalId
from objstore.model.rate_limits import RateLimit, Subject

__all__ = ["limits_in", "oidc_user_name"]


def oidc_user_name(provider: str, subject: str) -> str:
    """`provider` is the issuer's URL without its scheme, and `subject` the claim `sub`."""
    return f"{provider}#{subject}"


def limits_in(
    account: CanonicalId, kind: Kind | None, record: Record | None
) -> dict[Subject, RateLimit]:
    """Return the limits that a record holds."""
    found: list[tuple[str, str, RateLimit | None]] = []
    if kind is not None and isinstance(record, Entity | Account):
        found = [(kind.value, record.name, record.rate_limit)]
    elif isinstance(record, LdapIdentity):
        found = [("ldap-user", record.username, record.rate_limit)]
    elif isinstance(record, Provider):
        found = [
            ("oidc-user", oidc_user_name(record.name, subject), limit)
            for subject, limit in record.rate_limits
        ]
    return {Subject(account_id_of(account), *named): limit for *named, limit in found if limit}
