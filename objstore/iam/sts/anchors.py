"""Session anchors: the access key, OIDC provider or LDAP user, roles and managed policies that a session depends on.

A session token lists its anchors, and every request checks them. A session passes its anchors on to the sessions that it creates,
so revoking one of them ends the whole chain. An anchor includes an ID or a fingerprint: a new role, policy or secret under the
old name does not satisfy it.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from typing import Final

from objstore.iam.state.directory import Directory

__all__ = ["anchor", "is_intact"]


def _role_id(directory: Directory, role_id: str) -> str | None:
    return None if directory.entity_with(role_id) is None else ""


def _policy_id(directory: Directory, arn: str) -> str | None:
    policy = directory.managed_policy(arn)
    return None if policy is None else policy.policy_id


def _client_version(directory: Directory, client: str) -> str | None:
    """`client` has the account ID, the issuer URL and a client ID that the provider has to accept."""
    account_id, url, client_id = json.loads(client)
    found = directory.provider(account_id, url)
    if found is None or client_id not in found[1].client_ids:
        return None
    return dict(found[1].client_versions).get(client_id, str(found[1].created))


def _ldap_generation(directory: Directory, identity_id: str) -> str | None:
    user = directory.ldap.active(identity_id)
    return None if user is None else str(user.generation)


def _ldap_departures(directory: Directory, identity_id: str) -> str | None:
    user = directory.ldap.active(identity_id)
    return None if user is None else str(user.departures)


_VERSIONS: Final[Mapping[str, Callable[[Directory, str], str | None]]] = {
    "key": Directory.fingerprint,
    "client": _client_version,
    "ldap": _ldap_generation,
    "ldap-groups": _ldap_departures,
    "oidc": lambda directory, provider: directory.oidc.secret_version(provider),
    "role": _role_id,
    "policy": _policy_id,
}
"""For each kind, what identifies the current bearer of a name; None if there is none."""


def anchor(directory: Directory, kind: str, name: str) -> str:
    """Return the anchor for an access key, an OIDC client, the ID of a role or an LDAP user, or a policy ARN as it is now."""
    version = _VERSIONS[kind](directory, name)
    return f"{kind} {'revoked' if version is None else version} {name}"


def is_intact(directory: Directory, held: str) -> bool:
    """Tell whether an anchor still holds. A kind that only a newer version knows does not."""
    kind, version, name = held.split(" ", 2)
    return kind in _VERSIONS and _VERSIONS[kind](directory, name) == version
