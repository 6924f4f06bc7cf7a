"""Routes of `mc idp ldap` for policies, sessions and the configuration. Those for access keys are in `service_accounts.py`."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from objstore.api.minio.policies import attachment, changed
from objstore.api.minio.request import AdminError, AdminRequest, Route
from objstore.config.minio.ldap import LDAP_TEXTS
from objstore.iam.ldap.administration import policy_name
from objstore.iam.state.ldap_view import mapping_name
from objstore.iam.state.records import Kind, LdapMapping
from objstore.model.distinguished_names import is_dn, readable_dn
from objstore.s3.syntax.dates import iso_date

__all__ = ["ROUTES"]

_CONFIG: Final = "idp-config/ldap/_"


async def _attach(request: AdminRequest) -> dict[str, Any]:
    kind, target, names = attachment(request)
    _, added, _ = await request.backend.ldap.change(
        request.call, target, is_group=kind is Kind.GROUP, attach=names
    )
    return changed(request, "policiesAttached", added)


async def _detach(request: AdminRequest) -> dict[str, Any]:
    kind, target, names = attachment(request)
    _, _, removed = await request.backend.ldap.change(
        request.call, target, is_group=kind is Kind.GROUP, detach=names
    )
    return changed(request, "policiesDetached", removed)


def _names(mapping: LdapMapping) -> list[str]:
    return sorted(map(policy_name, mapping.attached))


def _of_groups(mappings: Iterable[LdapMapping]) -> list[dict[str, Any]]:
    return [
        {"group": readable_dn(one.dn), "policies": _names(one)}
        for one in mappings
        if one.kind == "group"
    ]


async def _of_user(request: AdminRequest, name: str) -> list[dict[str, Any]]:
    """Return the policies of a user and of its groups. The groups of a DN are those of its last refresh."""
    view = request.directory.ldap
    user = view.named(name) if is_dn(name) else await request.backend.ldap.users.find(name)
    if user is None and not is_dn(name):
        return []
    dn, groups = (name, ()) if user is None else (user.dn, user.groups)
    mappings = view.mappings_of(dn, groups)
    own = [name for one in mappings if one.kind == "user" for name in _names(one)]
    entry = {"user": readable_dn(dn), "policies": own, "memberOfMappings": _of_groups(mappings)}
    return [entry] if mappings else []


def _of_policy(name: str, mappings: Sequence[LdapMapping]) -> dict[str, Any]:
    holders = [one for one in mappings if name in _names(one)]
    return {
        "policy": name,
        "users": [readable_dn(one.dn) for one in holders if one.kind == "user"] or None,
        "groups": [readable_dn(one.dn) for one in holders if one.kind == "group"] or None,
    }


async def _entities(request: AdminRequest) -> dict[str, Any]:
    """Return the policies of the named users and groups, and the DNs of the named policies, by default of all."""
    mappings = request.backend.ldap.mappings(request.call)
    users, groups, policies = (request.query.get(name, ()) for name in ("user", "group", "policy"))
    wanted = {mapping_name(dn, is_group=True) for dn in groups if is_dn(dn)}
    return {
        "timestamp": iso_date(request.call.now),
        "userMappings": [entry for name in users for entry in await _of_user(request, name)],
        "groupMappings": _of_groups(one for one in mappings if one.name in wanted),
        "policyMappings": [
            _of_policy(name, mappings)
            for name in sorted({name for one in mappings for name in _names(one)})
            if name in policies or not (users or groups or policies)
        ],
    }


async def _revoke(request: AdminRequest) -> None:
    """End all sessions of a user, by default the caller. Its access keys stay."""
    view, ldap, name = request.directory.ldap, request.backend.ldap, request.optional("user")
    own = view.of_caller(request.call.caller)
    user = view.named(name) if name else own
    ldap.require_on_keys(request.call, "DeleteAccessKey", is_own=own is not None and user == own)
    if request.optional("fullRevoke") != "true":
        raise AdminError(501, "NotImplemented", "Sessions can only be revoked together: use --all.")
    if user is None:
        raise AdminError(404, "XMinioAdminNoSuchUser", _no_sessions(name, has_ldap=ldap.is_enabled))
    await ldap.users.end_sessions(user.dn)


def _no_sessions(name: str, *, has_ldap: bool) -> str:
    if not name:
        problem = "Only an LDAP user can revoke its own sessions"
    elif has_ldap:
        problem = f"No LDAP user {name!r} has signed in"
    else:
        problem = f"The sessions of {name!r} cannot be revoked by name, which works only with LDAP"
    return (
        f"{problem}. To end the sessions of an access key, deactivate or replace it. "
        "To end those of an OIDC user, deny its `sub` claim in its policies."
    )


async def _revoke_any(request: AdminRequest) -> None:
    """`mc` also sends LDAP users to the route for local users, whose sessions cannot be revoked this way."""
    request.backend.ldap.require_on_keys(
        request.call, "DeleteAccessKey", is_own=not request.optional("user")
    )
    name = request.optional("user")
    if name and await request.find(Kind.USER, name):
        message = f"{name} is a local user: deactivate its key to end its sessions. For the LDAP user, give the DN."
        raise AdminError(501, "NotImplemented", message)
    if name and not (request.backend.ldap.is_enabled or request.directory.is_key_taken(name)):
        raise AdminError(404, "XMinioAdminNoSuchUser", f"The user {name!r} does not exist.")
    await _revoke(request)


async def _list_configurations(request: AdminRequest) -> list[dict[str, Any]]:
    request.backend.ldap.require(request.call, "GetUser")
    return [{"type": "ldap", "name": "_", "enabled": request.backend.ldap.is_enabled}]


async def _configuration(request: AdminRequest) -> dict[str, Any]:
    request.backend.ldap.require(request.call, "GetUser")
    settings = request.backend.ldap.users.settings
    values = {
        "enable": "on",
        "server_addr": ",".join(settings.ldap_servers),
        **{key: getattr(settings, name) for key, name in LDAP_TEXTS.items()},
        "server_insecure": "on" * (settings.ldap_tls == "none"),
        "server_starttls": "on" * (settings.ldap_tls == "starttls"),
        "tls_skip_verify": "on" * settings.ldap_tls_skip_verify,
    }
    info = [{"key": k, "value": v, "isCfg": True, "isEnv": True} for k, v in values.items() if v]
    return {"type": "ldap", "name": "_", "info": info}


async def _configure(request: AdminRequest) -> None:
    request.backend.ldap.require(request.call, "GetUser")
    raise AdminError(
        501,
        "NotImplemented",
        "objstore reads its LDAP settings at startup. Set each key as a variable, such as "
        "MINIO_IDENTITY_LDAP_SERVER_ADDR for server_addr, and restart the server.",
    )


_ASSOCIATION: Final = "UpdatePolicyAssociation"
ROUTES: Final = (
    Route("POST", "idp/ldap/policy/attach", _ASSOCIATION, _attach, decrypts=True, encrypts=True),
    Route("POST", "idp/ldap/policy/detach", _ASSOCIATION, _detach, decrypts=True, encrypts=True),
    Route("GET", "idp/ldap/policy-entities", "ListUserPolicies", _entities, encrypts=True),
    Route("POST", "revoke-tokens/ldap", "RemoveServiceAccount", _revoke, status=204),
    Route("POST", "revoke-tokens/builtin", "RemoveServiceAccount", _revoke_any, status=204),
    Route("GET", "idp-config/ldap", "ConfigUpdate", _list_configurations, encrypts=True),
    Route("GET", _CONFIG, "ConfigUpdate", _configuration, encrypts=True),
    *(Route(method, _CONFIG, "ConfigUpdate", _configure) for method in ("PUT", "POST", "DELETE")),
)
