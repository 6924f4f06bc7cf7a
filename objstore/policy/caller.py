"""The authenticated caller of a request, with the identity and the policies that determine its permissions."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime

import msgspec

from objstore.model.buckets.snapshots import Pin
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.names import AccountId, CanonicalId
from objstore.model.objects import Identity, Tags
from objstore.policy.condition_keys import claim_prefixes
from objstore.policy.decision import ApplicablePolicies
from objstore.policy.statement import EVERYONE, Policy, Principal, Reach, UnknownClaim

__all__ = [
    "Caller",
    "Temporary",
    "account_caller",
    "federated_caller",
    "in_session",
    "ldap_caller",
    "role_caller",
    "user_caller",
    "with_claims",
]


@dataclass(frozen=True, slots=True)
class Temporary:
    """The issue time, expiry time and dependencies of temporary credentials.

    A session that is created with these credentials inherits their dependencies and transitive tags, and expires no later.
    """

    issued: Instant
    expires: Instant
    anchors: tuple[str, ...] = ()
    """The access key, roles and policies that these temporary credentials depend on (see `objstore.iam.sts.anchors`).

    Revoking any of them ends the session.
    """
    transitive_tags: Tags = ()
    is_service_account: bool = False
    """Whether the credentials are a service account: a stored access key that is restricted like a session but has no token."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Caller:
    """An authenticated principal with its identity policies, permissions boundary, session policies and condition keys."""

    identity: Identity
    principal: Principal
    facts: Mapping[str, tuple[str, ...]]
    """The values of the condition keys that describe the caller, such as `aws:userid`, indexed by lower-case key name."""
    policies: tuple[Policy, ...] = ()
    boundary: Policy | None = None
    session: tuple[Policy, ...] | None = None
    temporary: Temporary | None = None
    """The lifetime and dependencies of the caller's session, service account or share link; None for an ordinary access key."""
    pin: Pin | None = None
    """The only bucket that the caller can access, and the snapshot of it that the caller reads; None without such a limit."""
    tenant: str = ""
    """The party whose fair share the caller's requests use (`objstore.policy.tenants`). It is empty for an anonymous caller."""
    has_minio_denies: bool = False
    """Whether a Deny in a bucket policy also covers what it would on MinIO."""
    has_limits: bool = field(init=False, repr=False, compare=False)
    """Whether an identity policy, a permissions boundary or a session policy applies to the caller."""
    _unconditional: dict[str, tuple[tuple[str, ...], frozenset[str]]] = field(
        default_factory=dict, init=False, repr=False, compare=False
    )

    def __post_init__(self) -> None:
        has_limits = bool(self.policies) or self.boundary is not None or self.session is not None
        object.__setattr__(self, "has_limits", has_limits)

    def rights(
        self, owner_account: str | None, resource: Policy | None = None
    ) -> ApplicablePolicies:
        """Return all policies to evaluate when this caller accesses a resource that the account `owner_account` owns.

        `resource` is the resource's own policy, such as a bucket policy.
        """
        return ApplicablePolicies(
            owner_account, self.policies, self.boundary, self.session, resource
        )

    def allows_unconditionally(self, action: str, resource: str) -> bool:
        """Authorization fast path: return whether the identity policies allow an action unconditionally.

        False means that a full evaluation must decide. Resource policies are not considered.
        """
        allowed = self._unconditional.get(action)
        if allowed is None:
            allowed = self._unconditional[action] = self._always_allowed(action)
        prefixes, literals = allowed
        return resource.startswith(prefixes) or resource in literals

    def _always_allowed(self, action: str) -> tuple[tuple[str, ...], frozenset[str]]:
        """Return the resources on which the identity policies allow `action` unconditionally, as (ARN prefixes, exact ARNs).

        Both are empty if the caller has a permissions boundary, session policies, unknown OIDC claims or a Deny for the action.
        """
        prefixes: list[str] = []
        literals: set[str] = set()
        statements = [statement for policy in self.policies for statement in policy.on(action)]
        is_limited = self.boundary is not None or self.session is not None
        has_deny = not all(statement.is_allow for statement in statements)
        if not (is_limited or has_deny or isinstance(self.facts, _PartialFacts)):
            for statement in statements:
                if not (statement.conditions or statement.excludes_resources):
                    prefixes += statement.resources.allowed_prefixes(self.facts.get)
                    literals |= statement.resources.literals
        return tuple(prefixes), frozenset(literals)

    @property
    def reaches_all_accounts(self) -> bool:
        """Whether policies can allow the caller the buckets of any account. This selects candidates, and grants nothing."""
        return self.principal.is_administrator

    @property
    def arn(self) -> str:
        """The caller's ARN. For an assumed role this is the session's ARN, whereas `aws:PrincipalArn` is the role's."""
        names = self.principal.names.items()
        return next((name for name, reach in names if reach >= Reach.PARENT), "anonymous")


def account_caller(identity: Identity) -> Caller:
    """Return the caller for an account's root credentials, or for an anonymous request."""
    if identity.is_anonymous:
        principal = Principal(account="", names={EVERYONE: Reach.EVERYONE})
        return Caller(identity=identity, principal=principal, facts=_ANONYMOUS)
    account = identity.account_id
    arn = f"arn:aws:iam::{account}:root"
    named = (arn, f"arn:aws:iam::{account}:user/{identity.name}", identity.canonical_id)
    principal = Principal(
        account=identity.canonical_id,
        names={EVERYONE: Reach.EVERYONE, **dict.fromkeys(named, Reach.ITSELF)},
        is_account=True,
        is_administrator=identity.is_root,
    )
    facts = _facts("Account", arn, account, account, {"aws:username": identity.name})
    tenant = f"{account}/account/{identity.name}"
    return Caller(identity=identity, principal=principal, facts=facts, tenant=tenant)


def user_caller(
    identity: Identity,
    *,
    path: str,
    user_id: str,
    tags: Tags,
    policies: tuple[Policy, ...],
    boundary: Policy | None,
) -> Caller:
    """Build the `Caller` for an IAM user. The account ID and canonical ID in `identity` are those of the user's account."""
    account = identity.account_id
    arn = f"arn:aws:iam::{account}:user{path}{identity.name}"
    names = {arn: Reach.ITSELF, user_id: Reach.ITSELF}
    principal = _account_member(identity, names, boundary)
    return Caller(
        identity=identity,
        principal=principal,
        facts=_facts("User", arn, account, user_id, {"aws:username": identity.name})
        | _tag_facts(tags),
        policies=policies,
        boundary=boundary,
        tenant=f"{account}/user/{identity.name}",
    )


def role_caller(
    identity: Identity,
    *,
    path: str,
    role_id: str,
    tags: Tags,
    policies: tuple[Policy, ...],
    boundary: Policy | None,
) -> Caller:
    """Return the caller for an assumed-role session. `identity.name` is `<role>/<session>`."""
    account = identity.account_id
    role, _, session = identity.name.partition("/")
    arn = f"arn:aws:sts::{account}:assumed-role/{identity.name}"
    role_arn = f"arn:aws:iam::{account}:role{path}{role}"
    names = {
        role_arn: Reach.EVERYONE,
        role_id: Reach.EVERYONE,
        arn: Reach.ITSELF,
        f"{role_id}:{session}": Reach.ITSELF,
    }
    principal = _account_member(identity, names, boundary)
    facts = _facts("AssumedRole", role_arn, account, f"{role_id}:{session}", {})
    return Caller(
        identity=identity,
        principal=principal,
        facts=facts | _tag_facts(tags),
        policies=policies,
        boundary=boundary,
        tenant=f"{account}/role/{role}",
    )


def ldap_caller(
    identity: Identity,
    *,
    user_id: str,
    username: tuple[str, ...],
    dn: str,
    groups: tuple[str, ...],
    policies: tuple[Policy, ...],
) -> Caller:
    """Return the caller for an LDAP user. As on MinIO, its principal type is `AssumedRole`. `username` has one value."""
    account = identity.account_id
    arn = f"arn:aws:iam::{account}:ldap-user/{username[0]}"
    names = {arn: Reach.PARENT}
    principal = _account_member(identity, names, None)
    facts = _facts("AssumedRole", arn, account, user_id, {"ldap:user": dn})
    facts |= {"aws:username": username, "ldap:username": username, "ldap:groups": groups}
    tenant = f"{account}/ldap-user/{username[0]}"
    return Caller(
        identity=identity, principal=principal, facts=facts, policies=policies, tenant=tenant
    )


def _account_member(
    identity: Identity, names: dict[str, Reach], boundary: Policy | None
) -> Principal:
    """Return a principal that policies can refer to by `names` or by its account."""
    root = f"arn:aws:iam::{identity.account_id}:root"
    shared = {EVERYONE: Reach.EVERYONE, root: Reach.ACCOUNT, identity.canonical_id: Reach.ACCOUNT}
    return Principal(
        account=identity.canonical_id, names=shared | names, has_boundary=boundary is not None
    )


def _facts(
    kind: str, arn: str, account: str, user_id: str, more: Mapping[str, str]
) -> dict[str, tuple[str, ...]]:
    """Return a caller's condition key values: its principal type (`kind`), ARN, account and user ID, plus the keys in `more`."""
    facts = {
        "aws:principaltype": kind,
        "aws:principalarn": arn,
        "aws:principalaccount": account,
        "aws:userid": user_id,
        **more,
    }
    return {name: (value,) for name, value in facts.items()}


def federated_caller(account: CanonicalId, account_id: str, *, provider: str) -> Caller:
    """Build the `Caller` for a client that presents an OIDC token. This caller can only assume roles in the given account."""
    return Caller(
        identity=Identity(provider.partition("/")[2].lower(), "", account, AccountId(account_id)),
        principal=Principal(account="", names={EVERYONE: Reach.EVERYONE, provider: Reach.ITSELF}),
        facts={"aws:principaltype": ("FederatedUser",), "aws:principalarn": (provider,)},
    )


def with_claims(
    caller: Caller, provider: str, values: Mapping[str, tuple[str, ...]], unknown: Sequence[str]
) -> Caller:
    """Return the caller with the OIDC claims in `values` added as condition keys, named `<issuer>:<claim>`.

    `unknown` lists claims that are ambiguous, incomplete or too large to keep. Looking one of them up raises `UnknownClaim`.
    """
    prefixes = claim_prefixes(provider.partition("/")[2])
    claims = {prefix + name: found for prefix in prefixes for name, found in values.items()}
    facts = {**claims, **caller.facts, "aws:federatedprovider": (provider,)}
    if unknown:
        keys = [prefix + name for prefix in prefixes for name in unknown]
        return replace(caller, facts=_PartialFacts(facts, keys))
    return replace(caller, facts=facts)


class _PartialFacts(Mapping[str, tuple[str, ...]]):
    """A caller's condition key values, with some OIDC claims marked as unknown.

    Looking up an unknown claim, or a claim nested in it, raises `UnknownClaim`.
    """

    def __init__(self, known: Mapping[str, tuple[str, ...]], unknown: Sequence[str]) -> None:
        self._known, self.unknown = known, unknown
        self._unknown = tuple(f"{key}/" for key in unknown)

    def __getitem__(self, key: str) -> tuple[str, ...]:
        if key not in self._known and f"{key}/".startswith(self._unknown):
            raise UnknownClaim(
                f"A policy depends on the claim {key}, which is ambiguous or incomplete in the token, or too large for a session."
            )
        return self._known[key]

    def __iter__(self) -> Iterator[str]:
        return iter(self._known)

    def __len__(self) -> int:
        return len(self._known)


def _with_facts(
    facts: Mapping[str, tuple[str, ...]], more: Mapping[str, tuple[str, ...]]
) -> Mapping[str, tuple[str, ...]]:
    """Add condition key values. Unknown claims stay unknown."""
    known = {**facts, **more}
    return _PartialFacts(known, facts.unknown) if type(facts) is _PartialFacts else known


def in_session(
    caller: Caller,
    *,
    access_key: str,
    temporary: Temporary,
    policies: tuple[Policy, ...] | None,
    tags: Tags = (),
) -> Caller:
    """Return a copy of `caller` that uses temporary credentials and is limited by the session policies in `policies`.

    `tags` are the session tags. Each overrides the principal's tag with the same key.
    """
    principal, is_root = caller.principal, caller.identity.is_root and policies is None
    if policies is not None and caller.facts["aws:principaltype"] != ("AssumedRole",):
        # A resource policy that names the user does not name this session.
        names = {name: min(reach, Reach.PARENT) for name, reach in principal.names.items()}
        principal = msgspec.structs.replace(principal, names=names)
    facts = {
        "aws:tokenissuetime": (_date(temporary.issued),),
        "aws:multifactorauthpresent": ("false",),
    }
    return replace(
        caller,
        identity=msgspec.structs.replace(caller.identity, access_key=access_key, is_root=is_root),
        principal=principal,
        facts=_with_facts(caller.facts, _tag_facts(tags) | facts),
        session=policies,
        temporary=temporary,
    )


def _tag_facts(tags: Tags) -> dict[str, tuple[str, ...]]:
    return {f"aws:principaltag/{key.lower()}": (value,) for key, value in tags}


def _date(instant: Instant) -> str:
    return datetime.fromtimestamp(instant // MS_PER_SECOND, tz=UTC).isoformat()


_ANONYMOUS = {"aws:principaltype": ("Anonymous",), "aws:userid": ("anonymous",)}
