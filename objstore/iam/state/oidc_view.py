"""The users of the OIDC providers in the settings. Only their access keys are stored (`iam/access_keys/oidc_keys.py`).

A user has an implicit role, whose ID is `oidc/PROVIDER/POLICY,POLICY`. Sessions and the authors of bucket configurations hold
that ID as they would hold an IAM role's. `PROVIDER` is a digest of the settings that decide who gets which policies, so
changing or removing those ends the access.
"""

from __future__ import annotations

import base64
import dataclasses
import hashlib
import json
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final

from objstore.config.oidc import OidcSettings
from objstore.config.settings import AccessSettings
from objstore.iam.claims import Claims
from objstore.iam.parameters import OIDC_NAME_PREFIX
from objstore.iam.state.builtin_policies import READY_MADE, READY_MADE_ARN
from objstore.iam.state.rate_limits import oidc_user_name
from objstore.iam.state.records import (
    ManagedPolicy,
    OidcSignIn,
    account_id_of,
    account_named,
    provider_arn,
)
from objstore.iam.state.sealing import Sealer
from objstore.model.objects import Identity
from objstore.model.rate_limits import Subject
from objstore.policy.caller import Caller, role_caller, with_claims
from objstore.policy.minio import substitute_name
from objstore.policy.statement import Policy

__all__ = [
    "JWT_PROVIDER",
    "KEY_ACTIONS",
    "OIDC_ACCOUNT",
    "OIDC_ROLE",
    "OidcView",
    "as_oidc_user",
    "owner_id_of",
    "provider_id",
    "provider_of",
]

OIDC_ACCOUNT: Final = account_named("root")
OIDC_ROLE: Final = "oidc:user"
"""The name of the implicit roles. No IAM role has a colon in its name."""
KEY_ACTIONS: Final = {
    "CreateAccessKey": "admin:createserviceaccount",
    "ListAccessKeys": "admin:listserviceaccounts",
    "UpdateAccessKey": "admin:updateserviceaccount",
    "DeleteAccessKey": "admin:removeserviceaccount",
}
"""The IAM actions on those keys, with MinIO's names."""
_ACCOUNT_ID: Final = account_id_of(OIDC_ACCOUNT)
JWT_PROVIDER: Final = provider_arn(_ACCOUNT_ID, "jwt")
"""Stands for all these providers, so their claims are the condition keys `jwt:CLAIM`."""
_BUILT_IN: Final = ("consoleAdmin", "diagnostics", "readonly", "readwrite", "writeonly")
"""Only MinIO's: a group that is named `AdministratorAccess` for AWS must grant nothing here."""


def provider_id(one: OidcSettings) -> str:
    deciding = one.config_url, one.issuer, one.client_id, one.claim_name, one.role_policies
    return hashlib.sha256(json.dumps(deciding).encode()).hexdigest()[:16]


def provider_of(role_id: str) -> str:
    return role_id.split("/")[1]


def as_oidc_user(caller: Caller, claims: Claims) -> Caller:
    """Add the user's claims and tenant, and the user name that MinIO derives, under which it may have stored objects."""
    issuer, sub = claims.values.get("iss", ("",))[0], claims.values["sub"][0]
    digest = hashlib.sha256(f"openid:{sub}:{issuer}".encode()).digest()
    facts = {"aws:username": (base64.urlsafe_b64encode(digest).decode().rstrip("="),)}
    name = oidc_user_name(issuer.rpartition("://")[2], sub).replace("\n", " ")
    tenant = str(Subject(caller.identity.account_id, "oidc-user", name))
    caller = dataclasses.replace(caller, facts={**caller.facts, **facts}, tenant=tenant)
    return with_claims(caller, JWT_PROVIDER, claims.values, claims.unknown)


def owner_id_of(caller: Caller, name: str = "") -> str:
    """Return the `owner_id` of the caller's keys, if it is an OIDC user and `name` is empty or one of its own.

    The ID includes the provider, because another one could sign a token with the same `iss` and `sub`.
    """
    role, _, session = caller.identity.name.partition("/")
    if role != OIDC_ROLE:
        return ""
    user = caller.facts["aws:username"][0]
    names = (user, session, caller.facts["jwt:sub"][0])
    is_own = name in (
        "",
        user,
        caller.identity.access_key,
        *(OIDC_NAME_PREFIX + one for one in names),
    )
    return f"oidc/{provider_of(caller.facts['aws:userid'][0])}/{user}" if is_own else ""


class OidcView:
    """Resolves implicit roles to their present policies."""

    def __init__(
        self,
        find_policy: Callable[[str], object],
        compile_policy: Callable[[str], Policy],
        sealer: Sealer,
        access: AccessSettings,
    ) -> None:
        self._sealer = sealer
        self._find_policy = find_policy
        self._compile = compile_policy
        self.providers = {provider_id(one): one for one in access.oidc_providers}
        self.key_s_max = access.max_oidc_key_s or access.max_session_s
        """The longest lifetime of a new access key."""

    def secret_version(self, provider: str) -> str | None:
        found = self.providers.get(provider)
        return None if found is None else self._sealer.derive(f"oidc {found.client_secret}")[:16]

    def is_valid(self, sign_in: OidcSignIn) -> bool:
        """Return whether a key may be used."""
        return (
            bool(self._all_texts(sign_in.role_id))
            and self.secret_version(provider_of(sign_in.role_id)) == sign_in.secret_version
        )

    def key_owner(self, sign_in: OidcSignIn) -> Caller | None:
        caller = self.caller(sign_in.role_id, sign_in.name)
        return caller and as_oidc_user(caller, Claims.unpacked(sign_in.claims))

    def role_id(self, provider: OidcSettings, names: Sequence[str]) -> str | None:
        """Return the ID of the role with those of the policies that exist, or None if none does.

        All role policies must exist: one that an import left out may have had a Deny.
        """
        found = sorted(arn.rpartition("/")[2] for arn in self._texts(map(self._stored_name, names)))
        is_usable = found and set(map(self._stored_name, provider.role_policies)) <= set(found)
        return f"oidc/{provider_id(provider)}/{','.join(found)}" if is_usable else None

    def policies(self, role_id: str) -> dict[str, str]:
        """Return the policy texts by ARN for the ID of an implicit role, or the `aws:userid` of its session."""
        match role_id.partition(":")[0].split("/"):
            case ["oidc", provider, names] if provider in self.providers:
                return self._texts(names.split(","))
        return {}

    def caller(self, role_id: str, session: str) -> Caller | None:
        """Return a session of an implicit role, unless its provider or one of its policies is gone."""
        if not (policies := tuple(map(self._compile, self._all_texts(role_id)))):
            return None
        identity = Identity(f"{OIDC_ROLE}/{session}", "session", OIDC_ACCOUNT, _ACCOUNT_ID)
        return role_caller(
            identity, path="/", role_id=role_id, tags=(), policies=policies, boundary=None
        )

    def missing(self, names: Iterable[str]) -> set[str]:
        """Return the names that select no managed policy of the account, each also as an import would have renamed it."""
        selected = {name: self._texts([self._stored_name(name)]) for name in names}
        absent = (name for name, arns in selected.items() if all(arn in READY_MADE for arn in arns))
        return {one for name in absent for one in (name, substitute_name(name))}

    def replacements(self, role_id: str) -> list[str]:
        """Return the ARNs of a role's managed policies that replace built-in ones, which would return in their absence."""
        own = (arn for arn in self.policies(role_id) if arn not in READY_MADE)
        return [arn for arn in own if arn.rpartition("/")[2] in _BUILT_IN]

    def _all_texts(self, role_id: str) -> Collection[str]:
        """Return a role's policy texts, or none if one is missing, because that one may have had a Deny."""
        texts = self.policies(role_id)
        return texts.values() if len(texts) > role_id.count(",") else ()

    def _stored_name(self, name: str) -> str:
        """An import may have renamed a policy, whose Deny must still apply."""
        return name if self._texts([name]) else substitute_name(name)

    def _texts(self, names: Iterable[str]) -> dict[str, str]:
        texts = {}
        for name in names:
            own = self._find_policy(name)
            if isinstance(own, ManagedPolicy) and own.name == name and "," not in name:
                texts[f"arn:aws:iam::{_ACCOUNT_ID}:policy{own.path}{name}"] = own.text
            elif name in _BUILT_IN:
                texts[READY_MADE_ARN + name] = READY_MADE[READY_MADE_ARN + name]
        return texts
