"""The STS actions: caller identity and temporary credentials (s3 rule 7.2)."""

from __future__ import annotations

import json
import re
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from objstore.config.oidc import OidcSettings
from objstore.iam.authorization.permission import question_of
from objstore.iam.authorization.resources import Resource
from objstore.iam.authorization.token_mismatch import TokenMismatch, explain_mismatch
from objstore.iam.call import Answer, IamCall, attachable
from objstore.iam.claims import incomplete_claims, minio_claims, names_in
from objstore.iam.entities.documents import identity_policy_text, loose_session_policy_text
from objstore.iam.entities.roles import HOUR_S, duration_s
from objstore.iam.errors import (
    ConcurrentModification,
    Denied,
    MissingParameter,
    PackedPolicyTooLarge,
    ValidationError,
)
from objstore.iam.ldap.administration import LdapAccess
from objstore.iam.oidc.web_identity import WebIdentities, WebIdentity
from objstore.iam.state.builtin_policies import READY_MADE
from objstore.iam.state.directory import Directory, Role
from objstore.iam.state.oidc_view import JWT_PROVIDER, OIDC_ACCOUNT, provider_id
from objstore.iam.state.records import Kind, account_id_of
from objstore.iam.sts.anchors import anchor
from objstore.iam.sts.sessions import Session, Sessions
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.objects import Tags
from objstore.observability import audit
from objstore.policy.decision import ApplicablePolicies, decide
from objstore.policy.document import compile_trust_policy
from objstore.policy.principals import bind_principals
from objstore.policy.source_ip import VIA
from objstore.policy.statement import AuthorizationRequest, Policy
from objstore.s3.syntax.dates import iso_date

__all__ = ["StsOptions", "TokenActions", "check_not_denied", "session_name_for"]

_POLICY_CHARACTERS_MAX: Final = 2048
_POLICIES_MAX: Final = 10
_YEAR_S: Final = 365 * 24 * HOUR_S
_SESSION_NAME: Final = re.compile(r"[\w+=,.@-]{2,64}", re.ASCII)
_ROLE: Final = re.compile(r"arn:aws:iam::([0-9]{12}):role/(?:[!-~]+/)?([\w+=,.@-]+)", re.ASCII)
_PLACEHOLDER: Final = re.compile(r"arn(?::x+)+|arn:x:ignored:by:minio:", re.IGNORECASE)
"""What MinIO's documentation tells clients to send when their SDK requires a role ARN."""
_LIMITING: Final = re.compile(r"polic|role|scope", re.IGNORECASE)
"""In the name of a parameter that is probably meant to limit a session."""
_LIMITS: Final = frozenset({"Policy", "RoleArn", "RoleSessionName"})


class StsOptions(NamedTuple):
    """The settings that affect STS."""

    ignores_unknown_roles: bool = False
    has_minio_dialect: bool = False
    session_s_max: float = _YEAR_S


class TokenActions:
    """The STS actions. Those that take an OIDC token or an LDAP password need no signature."""

    def __init__(
        self,
        directory: Directory,
        sessions: Sessions,
        web_identities: WebIdentities,
        ldap: LdapAccess,
        options: StsOptions,
    ) -> None:
        self._directory = directory
        self._sessions = sessions
        self._web_identities = web_identities
        self._ldap = ldap
        self._options = options

    async def get_caller_identity(self, call: IamCall) -> Answer:
        """Return the caller's ARN, account and user ID; needs no permission."""
        return {
            "UserId": call.caller.facts["aws:userid"][0],
            "Account": call.account_id,
            "Arn": call.caller.arn,
        }

    async def get_session_token(self, call: IamCall) -> Answer:
        """Issue temporary credentials with the caller's own permissions."""
        _require_own_session(call, "GetSessionToken")
        _refuse_unread_limits(call, frozenset())
        session = self._new(call, duration_s(call, "DurationSeconds", 12 * HOUR_S, 36 * HOUR_S))
        return self._credentials(replace(session, parent=call.caller.identity.access_key))

    async def assume_role(self, call: IamCall) -> Answer:
        """Issue credentials of a role. Without a role they have the caller's permissions, limited by the session policy."""
        arn = call.parameters.get("RoleArn")
        if not arn or _PLACEHOLDER.fullmatch(arn) or await self._is_made_up(call, arn):
            return self._assume_own_permissions(call)
        name, role, tags = _session_name(call), self._role(arn), call.parameters.tags()
        if role is None or not _trusts_caller(call, role, "sts:AssumeRole"):
            raise _denied(call, "sts:AssumeRole", arn)
        if tags and not _trusts_caller(call, role, "sts:TagSession"):
            raise _denied(call, "sts:TagSession", arn)
        session = _tagged(call, self._role_session(call, role, name), tags)
        if (user := self._directory.ldap.of_caller(call.caller)) is not None:
            # A group may have allowed this, and a role's permissions do not follow the user's groups.
            session = self._anchored(session, "ldap-groups", user.identity_id)
        return self._role_credentials(session)

    async def assume_role_with_web_identity(self, call: IamCall) -> Answer:
        """Issue credentials of a role for a token of an OIDC provider. The request is not signed."""
        if self._is_for_settings(call.parameters.get("RoleArn") or ""):
            return await self._assume_named_policies(call, "WebIdentityToken")
        name, arn = _session_name(call), call.parameters.text("RoleArn")
        account_id, _ = _parse_role(arn)
        token = call.parameters.text("WebIdentityToken")
        identity = await self._web_identities.verify(account_id, token, call.now)
        call = replace(call, caller=identity.caller, parameters=identity.tagged(call.parameters))
        role, tags = self._role(arn), call.parameters.tags()
        action = "sts:AssumeRoleWithWebIdentity"
        if role is None or not _trusts_provider(call, role, action, identity.provider):
            cause = _mismatch(call, role, arn, action, identity)
            raise Denied(f"Not authorized to perform {action}") from cause
        if tags and not _trusts_provider(call, role, "sts:TagSession", identity.provider):
            raise Denied(
                "Not authorized to perform sts:TagSession, which the tags in the token need"
            ) from _mismatch(call, role, arn, "sts:TagSession", identity)
        session = _tagged(call, self._role_session(call, role, name), tags)
        client = json.dumps([account_id, identity.issuer, identity.client_id])
        session = self._anchored(session, "client", client)
        session = replace(session, provider=identity.provider, claims=identity.claims.packed())
        return {
            **self._role_credentials(session),
            "SubjectFromWebIdentityToken": identity.subject,
            "Audience": identity.client_id,
            "Provider": identity.provider,
        }

    async def assume_role_with_client_grants(self, call: IamCall) -> Answer:
        """Serve MinIO's older name for the exchange of an OIDC token."""
        return await self._assume_named_policies(call, "Token")

    async def _assume_named_policies(self, call: IamCall, parameter: str) -> Answer:
        """Issue credentials for a token of a provider in the settings. By default they expire with the token, as on MinIO."""
        view, given = self._directory.oidc, call.parameters
        provider = self._configured_provider(given.get("RoleArn") or "")
        claims = await self._web_identities.verify_configured(
            provider, given.text(parameter), given.get("WebIdentityAccessToken") or "", call.now
        )
        name = session_name_for(
            claims.get("preferred_username") or claims.get("email") or claims["sub"]
        )
        role_id = await self._implicit_role(provider, claims)
        if role_id is None or (caller := view.caller(role_id, name)) is None:
            raise ConcurrentModification("A policy changed during the sign-in. Try again.")
        audit.note_signed_in(caller)
        session = self._new(call, duration_s(call, "DurationSeconds", _YEAR_S, _YEAR_S))
        for arn in view.replacements(role_id):
            session = self._anchored(session, "policy", arn)
        call = replace(call, caller=caller)
        end = session.expires if given.get("DurationSeconds") else claims["exp"] * MS_PER_SECOND
        session = replace(
            self._anchored(self._limited(call, session), "oidc", provider_id(provider)),
            expires=Instant(int(min(session.expires, end))),
            role_id=role_id,
            name=name,
            provider=JWT_PROVIDER,
            claims=minio_claims(claims).packed(),
        )
        user = {"AssumedRoleId": caller.facts["aws:userid"][0], "Arn": caller.arn}
        return {
            **self._credentials(session),
            "AssumedRoleUser": user,
            f"SubjectFrom{parameter}": claims["sub"],
        }

    async def _implicit_role(self, provider: OidcSettings, claims: dict[str, Any]) -> str | None:
        """Return the ID of a token's role, or None if its policies have just changed. Raises `Denied`."""
        view = self._directory.oidc
        names = provider.role_policies or names_in(claims.get(provider.claim_name))
        source = "role" if provider.role_policies else f"token's claim {provider.claim_name!r}"
        role_id, missing = view.role_id(provider, names), view.missing(names)
        if not provider.role_policies and provider.claim_name.lower() in incomplete_claims(claims):
            text = (
                f"The token marks its claim {provider.claim_name!r} as incomplete, so a policy with a Deny could be missed. "
                "Configure the provider to send only the groups that are assigned to this application."
            )
        elif missing and (lost := missing & await self._directory.denials_set_aside(OIDC_ACCOUNT)):
            text = (
                f"The {source} names the policy {min(lost)}, which was missing from the setup file at a server's start. "
                "An administrator must restore it, or make its removal final with `objstore-node apply`."
            )
        elif role_id is None:
            text = f"The {source} must name existing policies. It has {','.join(names)[:200]!r}."
        else:
            return role_id if role_id == view.role_id(provider, names) else None
        raise Denied(text) from TokenMismatch("", claims["sub"], text)

    def _is_for_settings(self, arn: str) -> bool:
        """Return whether a provider in the settings serves this RoleArn. In an account with roles, a typo stays an error."""
        providers, role = self._directory.oidc.providers.values(), _ROLE.match(arn)
        if role is None:
            return bool(providers)
        if all(one.role_policies for one in providers) or self._directory.role(role[1], role[2]):
            return False
        account = self._directory.account_numbered(role[1])
        return account is None or not self._directory.has_roles(account)

    def _configured_provider(self, arn: str) -> OidcSettings:
        """AWS's SDKs require a RoleArn, so an unknown one selects the provider whose claim names the policies."""
        providers = {one.role_arn: one for one in self._directory.oidc.providers.values()}
        if provider := providers.get(arn) or providers.get(""):
            return provider
        raise ValidationError(
            f"No OIDC provider in the settings has the RoleArn {arn!r}. Send the ARN that the server prints at its start."
        )

    async def assume_role_with_ldap_identity(self, call: IamCall) -> Answer:
        """Issue credentials of an LDAP user for its password, as MinIO does. The request is not signed."""
        login, password = call.parameters.get("LDAPUsername"), call.parameters.get("LDAPPassword")
        if not login or not password:
            raise MissingParameter("LDAPUsername and LDAPPassword must not be empty.")
        arn = call.parameters.get("RoleArn")
        if arn and not (self._options.has_minio_dialect and _PLACEHOLDER.fullmatch(arn)):
            raise ValidationError("An LDAP user has its own policies. Omit RoleArn.")
        length_s = duration_s(call, "DurationSeconds", HOUR_S, _YEAR_S)
        user = await self._ldap.users.sign_in(login, password, call.origin.peer.removeprefix(VIA))
        caller = self._directory.ldap.caller(user.identity_id)
        if caller is None:
            raise ConcurrentModification("The LDAP user changed during the sign-in. Try again.")
        audit.note_signed_in(caller)
        call = replace(call, caller=caller)
        session = self._limited(call, self._new(call, length_s))
        session = self._anchored(session, "ldap", user.identity_id)
        return self._credentials(replace(session, role_id=user.identity_id))

    def _assume_own_permissions(self, call: IamCall) -> Answer:
        """Serve AssumeRole without a role, as MinIO does (s3 rule 7.2.1)."""
        name, longest_s = "session", 12 * HOUR_S
        if self._options.has_minio_dialect:
            name = session_name_for(call.parameters.get("RoleSessionName") or name)
            longest_s = _YEAR_S
        elif call.parameters.get("RoleArn"):
            name = _session_name(call)
        _require_own_session(call, "AssumeRole")
        if call.parameters.tags():
            raise ValidationError(
                "Session tags need a role whose trust policy allows sts:TagSession."
            )
        session = self._new(call, duration_s(call, "DurationSeconds", HOUR_S, longest_s))
        session = replace(self._limited(call, session), parent=call.caller.identity.access_key)
        user = {"AssumedRoleId": f"{call.account_id}:{name}", "Arn": call.caller.arn}
        return {**self._credentials(session), "AssumedRoleUser": user}

    async def _is_made_up(self, call: IamCall, arn: str) -> bool:
        """Return whether to ignore this ARN. Once the account has roles, a typo must not grant the caller's permissions."""
        if not self._options.ignores_unknown_roles or (_ROLE.fullmatch(arn) and self._role(arn)):
            return False
        return not await self._directory.list(call.account, Kind.ROLE)

    def _role(self, arn: str) -> Role | None:
        """Return the role with this ARN. As in IAM, the case of its name does not matter, but its path does."""
        account_id, name = _parse_role(arn)
        role = self._directory.role(account_id, name)
        if role is None or role.arn.rpartition("/")[0] != arn.rpartition("/")[0]:
            return None
        return role

    def _new(self, call: IamCall, length_s: int) -> Session:
        """Return a session that cannot outlast the credentials that signed the request."""
        length_s = min(length_s, int(self._options.session_s_max))
        expires, caller = Instant(call.now + length_s * MS_PER_SECOND), call.caller
        if caller.temporary is not None:
            expires = min(expires, caller.temporary.expires)
        if caller.temporary is not None and not caller.temporary.is_service_account:
            anchors = caller.temporary.anchors
        elif caller.identity.access_key:
            anchors = (anchor(self._directory, "key", caller.identity.access_key),)
        else:
            anchors = ()  # a web identity has no key
        return Session("", call.now, expires, anchors=anchors)

    def _role_session(self, call: IamCall, role: Role, name: str) -> Session:
        record = role.record
        session = self._new(call, duration_s(call, "DurationSeconds", HOUR_S, record.session_s_max))
        session = replace(
            session, account=role.account, role=record.name, role_id=record.entity_id, name=name
        )
        return self._anchored(self._limited(call, session), "role", record.entity_id)

    def _anchored(self, session: Session, kind: str, name: str) -> Session:
        anchors = dict.fromkeys((*session.anchors, anchor(self._directory, kind, name)))
        return replace(session, anchors=tuple(anchors))

    def _limited(self, call: IamCall, session: Session) -> Session:
        """Add the request's session policies: an inline one, managed ones, or none."""
        text, arns = call.parameters.get("Policy"), call.parameters.members("PolicyArns", "arn")
        members = {f"PolicyArns.member.{number + 1}.arn" for number in range(len(arns))}
        _refuse_unread_limits(call, _LIMITS | members)
        is_loose = self._options.has_minio_dialect and not session.role  # MinIO has no IAM roles.
        if is_loose and not text:
            text = None
        if text is None and not arns:
            return session
        if text is not None and len(text) > _POLICY_CHARACTERS_MAX:
            raise PackedPolicyTooLarge(
                f"A session policy can have up to {_POLICY_CHARACTERS_MAX} characters."
            )
        if len(arns) > _POLICIES_MAX:
            raise ValidationError(f"PolicyArns can name up to {_POLICIES_MAX} policies.")
        for arn in arns:
            attachable(call, self._directory, arn)
            if arn not in READY_MADE:
                session = self._anchored(session, "policy", arn)
        read = loose_session_policy_text if is_loose else identity_policy_text
        inline = () if text is None else (read(call, "Policy"),)
        return replace(session, policies=inline, policy_arns=tuple(arns))

    def _role_credentials(self, session: Session) -> Answer:
        account_id = account_id_of(session.account)
        user = {
            "AssumedRoleId": f"{session.role_id}:{session.name}",
            "Arn": f"arn:aws:sts::{account_id}:assumed-role/{session.role}/{session.name}",
        }
        return {**self._credentials(session), "AssumedRoleUser": user}

    def _credentials(self, session: Session) -> Answer:
        issued = self._sessions.issue(session)
        return {
            "Credentials": {
                "AccessKeyId": issued.access_key,
                "SecretAccessKey": issued.secret,
                "SessionToken": issued.token,
                "Expiration": iso_date(session.expires),
            }
        }


def _trusts_caller(call: IamCall, role: Role, action: str) -> bool:
    """Tell whether a signed caller may perform an STS action on a role.

    The trust policy must always allow it, except for root. The caller's own policies must allow it too, unless the role is in
    the caller's account and the trust policy names more than just that account.
    """
    caller, trust = call.caller, _trust_of(role)
    question = _question(call, role, action)
    if not caller.identity.is_root:
        principal = replace(caller.principal, is_administrator=False)
        question = replace(question, principal=principal)
    both = decide(question, caller.rights("", trust))
    is_final = both.is_allowed or both.statement is not None
    if is_final or caller.principal.is_account or role.account != call.account:
        return both.is_allowed
    return decide(question, caller.rights(call.account, trust)._replace(identity=())).is_allowed


def _trusts_provider(call: IamCall, role: Role, action: str, provider: str) -> bool:
    """Tell whether a web identity may perform an STS action on a role: an Allow has to name its OIDC provider."""
    rights = ApplicablePolicies(owner_account=role.account, resource=_trust_of(role))
    decision = decide(_question(call, role, action), rights)
    statement = decision.statement
    return (
        statement is not None
        and statement.is_allow
        and not statement.excludes_principals
        and provider in (statement.principals or ())
    )


def _mismatch(
    call: IamCall, role: Role | None, arn: str, action: str, identity: WebIdentity
) -> TokenMismatch:
    reason = "no role has this ARN"
    if role is not None:
        reason = explain_mismatch(_trust_of(role), _question(call, role, action), identity.provider)
    return TokenMismatch(arn, identity.subject, reason)


def _question(call: IamCall, role: Role, action: str) -> AuthorizationRequest:
    return question_of(call, action, Resource(role.arn, role.arn, role.record.tags))


def _trust_of(role: Role) -> Policy:
    return bind_principals(compile_trust_policy(role.record.trust.encode()), role.record.trust_ids)


def _denied(call: IamCall, action: str, arn: str) -> Denied:
    return Denied(
        f"User: {call.caller.arn} is not authorized to perform: {action} on resource: {arn}"
    )


def _parse_role(arn: str) -> tuple[str, str]:
    found = _ROLE.fullmatch(arn)
    if found is None:
        raise ValidationError(
            f"{arn!r} is invalid. A role ARN has the form arn:aws:iam::123456789012:role/NAME; "
            "`aws iam get-role` shows it."
        )
    return found[1], found[2]


def _tagged(call: IamCall, session: Session, tags: Tags) -> Session:
    """Add session tags, and the transitive tags of the calling session, which cannot be overridden."""
    inherited = () if call.caller.temporary is None else call.caller.temporary.transitive_tags
    fixed = {key.lower() for key, _ in inherited}
    passed_on = {key.lower() for key in call.parameters.members("TransitiveTagKeys")}
    for key, _ in tags:
        if key.lower() in fixed:
            raise ValidationError(f"The session tag {key} is inherited and cannot be set again.")
    transitive = tuple(tag for tag in tags if tag[0].lower() in passed_on)
    return replace(session, tags=inherited + tags, transitive_tags=inherited + transitive)


def _refuse_unread_limits(call: IamCall, read: frozenset[str]) -> None:
    """Reject a mistyped role or policy parameter. Ignoring it would issue more permissions than the client asked for."""
    for name in call.parameters.names():
        if _LIMITING.search(name) and name not in read and call.parameters.get(name):
            raise ValidationError(
                f"The parameter {name[:100]!r} is not valid here. AssumeRole takes RoleArn, Policy (JSON in a string) and "
                "PolicyArns.member.N.arn."
            )


def session_name_for(name: object) -> str:
    """Return a valid session name that resembles any name."""
    return re.sub(r"[^\w+=,.@-]+", "-", str(name), flags=re.ASCII).ljust(2, "-")[:64]


def _session_name(call: IamCall) -> str:
    name = call.parameters.text("RoleSessionName")
    if _SESSION_NAME.fullmatch(name) is None:
        raise ValidationError("RoleSessionName must have 2 to 64 letters, digits or +=,.@_-")
    return name


def _require_own_session(call: IamCall, action: str) -> None:
    """A session with the caller's own permissions needs a long-term key."""
    if call.caller.temporary is not None:
        raise Denied(f"Cannot call {action} with session credentials")
    check_not_denied(call, action)


def check_not_denied(call: IamCall, action: str) -> None:
    """Raise `Denied` for an explicit Deny of an STS action that needs no Allow."""
    caller = call.caller
    resource = Resource(caller.arn, caller.arn)
    decision = decide(question_of(call, f"sts:{action}", resource), caller.rights(call.account))
    if not decision.is_allowed and decision.statement is not None:
        raise _denied(call, f"sts:{action}", caller.arn)
