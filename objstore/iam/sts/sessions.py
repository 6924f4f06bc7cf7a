"""Temporary credentials. The server stores nothing about them.

The secret is derived from the access key and the store key. Everything else is sealed in the session token that the client sends
with every request, so every process knows a session at once and nothing needs cleaning up. Permissions are those that the user or
role has when the request arrives. A session ends when it expires or when one of its anchors is revoked (`anchors.py`).
"""

from __future__ import annotations

import base64
import dataclasses
import hmac
import secrets
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from typing import Final, NamedTuple

import msgspec

from objstore.iam.claims import Claims
from objstore.iam.errors import PackedPolicyTooLarge
from objstore.iam.state.directory import Directory, compiled_policy
from objstore.iam.state.oidc_view import JWT_PROVIDER, as_oidc_user
from objstore.iam.state.rate_limits import oidc_user_name
from objstore.iam.state.records import account_id_of
from objstore.iam.state.sealing import Sealer
from objstore.iam.sts.anchors import anchor, is_intact
from objstore.model.buckets.snapshots import PINNED_ACTIONS, Pin
from objstore.model.errors import CorruptRecord, ExpiredToken, InvalidAccessKeyId, InvalidToken
from objstore.model.instant import Instant
from objstore.model.names import CanonicalId
from objstore.model.objects import Tags
from objstore.model.rate_limits import Subject
from objstore.policy.caller import Caller, Temporary, in_session, with_claims
from objstore.policy.minio_statements import minio_restrictions, wider_deny

__all__ = ["Credentials", "Session", "Sessions", "limits_of", "session_of", "with_limits"]

_PREFIX: Final = "ASIA"
_RANDOM_LETTERS: Final = 10
_TAG_LETTERS: Final = 6
"""The length of a MAC in the access key, by which a forged key is recognized without a lookup."""
_TOKEN_CHARACTERS_MAX: Final = 6000
"""All headers of a request share 8 KiB. This leaves room for the signature and the other headers."""
_CACHED_MAX: Final = 1024
_ALLOW_ALL: Final = (
    '{"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "*", "Resource": "*"}}'
)
_ONLY_READS: Final = msgspec.json.encode(
    {
        "Version": "2012-10-17",
        "Statement": {"Effect": "Deny", "Resource": "*", "NotAction": PINNED_ACTIONS},
    }
).decode()


class Session(msgspec.Struct, frozen=True, array_like=True):
    """The content of a session token."""

    access_key: str
    issued: Instant
    expires: Instant
    parent: str = ""
    """The access key whose permissions the session has; empty for a role or an LDAP user."""
    account: CanonicalId = CanonicalId("")
    role: str = ""
    name: str = ""
    """The role session name."""
    policies: tuple[str, ...] | None = None
    """Session policies, one of which must allow a request; None if the session is not limited."""
    tags: Tags = ()
    role_id: str = ""
    """Another role may have got the name since; empty in tokens of older versions.

    Without `role`, the ID of an LDAP user or of an implicit role (`iam/state/oidc_view.py`).
    """
    anchors: tuple[str, ...] = ()
    policy_arns: tuple[str, ...] = ()
    """Managed session policies, in addition to `policies`. Their current text applies."""
    transitive_tags: Tags = ()
    """The part of `tags` that chained sessions inherit."""
    provider: str = ""
    """ARN of the OIDC provider that `claims` are from."""
    claims: str = ""
    """`Claims.packed` of the OIDC token; chained sessions have none."""
    pin: Pin | None = None
    """If set, the session can only read this snapshot."""
    denials: tuple[str, ...] = ()
    """Policies with only Deny statements, which apply on top of all other permissions."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _FromToken(Temporary):
    session: Session


class Credentials(NamedTuple):
    """Temporary credentials as a client receives them."""

    access_key: str
    secret: str
    token: str


class Sessions:
    """Issues and verifies temporary credentials."""

    def __init__(
        self, sealer: Sealer, directory: Directory, parent_of: Callable[[str], Caller]
    ) -> None:
        """`parent_of` returns the holder of a permanent key, and raises `InvalidAccessKeyId` for a deleted one."""
        self._sealer = sealer
        self._directory = directory
        self._parent_of = parent_of
        # Both results depend only on the store key. Expiry, revocation and permissions are checked on every request.
        self._secrets = lru_cache(_CACHED_MAX)(self._derive_secret)
        self._sessions = lru_cache(_CACHED_MAX)(self._open_token)

    def issue(self, session: Session) -> Credentials:
        """Return credentials; `session.access_key` is chosen here. Raises `PackedPolicyTooLarge`."""
        random = _letters(secrets.token_bytes(8))[:_RANDOM_LETTERS]
        access_key = f"{_PREFIX}{random}{self._tag(random)}"
        text = msgspec.json.encode(msgspec.structs.replace(session, access_key=access_key)).decode()
        token = base64.urlsafe_b64encode(self._sealer.seal(text, access_key)).decode()
        if len(token) > _TOKEN_CHARACTERS_MAX:
            raise PackedPolicyTooLarge(
                f"The session token would have {len(token)} characters, and the limit is {_TOKEN_CHARACTERS_MAX}. "
                "Send fewer session tags, or name a managed policy in PolicyArns instead of an inline policy."
            )
        return Credentials(access_key, self._sealer.derive(access_key), token)

    def issue_pinned(
        self, caller: Caller, pin: Pin, now: Instant, expires: Instant
    ) -> tuple[Credentials, Instant]:
        """Return credentials that can read what the caller can read of one snapshot, and their expiry.

        They end with the caller's own credentials. A caller that is itself pinned keeps its snapshot.
        """
        session = self._derived(caller, now, expires)
        return self.issue(msgspec.structs.replace(session, pin=session.pin or pin)), session.expires

    def narrow(
        self, caller: Caller, denials: str, now: Instant, expires: Instant
    ) -> tuple[Credentials, Instant]:
        """Return credentials with the caller's permissions minus a policy's Deny statements, and their expiry."""
        session = self._derived(caller, now, expires)
        combined = tuple(dict.fromkeys((*session.denials, denials)))
        return self.issue(msgspec.structs.replace(session, denials=combined)), session.expires

    def _derived(self, caller: Caller, now: Instant, expires: Instant) -> Session:
        """Return a session that keeps every limit of the caller's credentials, and cannot outlast them."""
        temporary, key = caller.temporary, caller.identity.access_key
        if temporary is not None:
            now, expires = temporary.issued, min(expires, temporary.expires)
        if isinstance(temporary, _FromToken):
            return msgspec.structs.replace(temporary.session, expires=expires)
        return Session("", now, expires, key, anchors=(anchor(self._directory, "key", key),))

    def secret_of(self, access_key: str) -> str | None:
        """Return the secret of a temporary key that this store issued, even an expired one; None for any other key."""
        return self._secrets(access_key)

    def _derive_secret(self, access_key: str) -> str | None:
        random = access_key[len(_PREFIX) : -_TAG_LETTERS]
        is_ours = access_key.startswith(_PREFIX) and len(random) == _RANDOM_LETTERS
        if not is_ours or not hmac.compare_digest(
            access_key[-_TAG_LETTERS:].encode(), self._tag(random).encode()
        ):
            return None
        return self._sealer.derive(access_key)

    def caller_of(self, access_key: str, token: str, now: Instant) -> Caller:
        """Return who uses a session. Raises `InvalidToken`, `ExpiredToken` or `InvalidAccessKeyId` (s3 rule 2.2.16)."""
        session = self._sessions(access_key, token)
        if now >= session.expires:
            raise ExpiredToken
        caller = self._owner(session)
        if caller is None or not all(is_intact(self._directory, one) for one in session.anchors):
            raise InvalidAccessKeyId(aws_access_key_id=access_key)
        return _limited(self._directory, caller, session, access_key)

    def _open_token(self, access_key: str, token: str) -> Session:
        try:
            text = self._sealer.open(base64.urlsafe_b64decode(token), access_key)
        except (ValueError, CorruptRecord) as error:
            raise InvalidToken from error
        return msgspec.json.decode(text, type=Session)

    def _owner(self, session: Session) -> Caller | None:
        """Return the user, account or role whose permissions the session has."""
        if session.role_id and not session.role:
            ldap_user = self._directory.ldap.caller(session.role_id)
            return ldap_user or self._directory.oidc.caller(session.role_id, session.name)
        if not session.role:
            try:
                return self._parent_of(session.parent)
            except InvalidAccessKeyId:  # names the parent key, which the client need not know
                return None
        if session.role_id and self._directory.entity_with(session.role_id) is None:
            return None
        role = self._directory.role_caller(session.account, session.role, session.name)
        if role is None or not (user := self._assumed_by(session)):
            return role
        return dataclasses.replace(role, tenant=f"{user}\n{role.tenant}")

    def _assumed_by(self, session: Session) -> str:
        """Return the user who assumed a role, whose rate limits still apply. It is empty for the keys of an account."""
        if session.claims:
            sub = Claims.unpacked(session.claims).values.get("sub", ("",))[0]
            name = oidc_user_name(session.provider.partition("/")[2], sub)
            return str(Subject(account_id_of(session.account), "oidc-user", name))
        kind, _, name = session.anchors[0].split(" ", 2) if session.anchors else ("", "", "")
        user = self._directory.caller_of(name) if kind == "key" else None
        user = self._directory.ldap.caller(name) if kind == "ldap" else user
        return "" if user is None or user.principal.is_account else user.tenant

    def _tag(self, random: str) -> str:
        return _letters(self._sealer.derive(f"{_PREFIX}{random}").encode())[:_TAG_LETTERS]


def session_of(caller: Caller) -> Session | None:
    return caller.temporary.session if isinstance(caller.temporary, _FromToken) else None


def limits_of(caller: Caller) -> str:
    """Return the policies, tags and claims of a caller's session, for work that outlasts it. Empty without a session."""
    if (session := session_of(caller)) is None:
        return ""
    anchors = tuple(one for one in session.anchors if one.startswith("policy "))
    limits = msgspec.structs.replace(session, access_key="", parent="", anchors=anchors)
    return msgspec.json.encode(limits).decode()


def with_limits(directory: Directory, owner: Caller, limits: str) -> Caller | None:
    """Apply the result of `limits_of`. Return None if one of its managed policies has been deleted."""
    session = msgspec.json.decode(limits, type=Session)
    is_complete = all(is_intact(directory, one) for one in session.anchors)
    return _limited(directory, owner, session, owner.identity.access_key) if is_complete else None


def _limited(directory: Directory, owner: Caller, session: Session, access_key: str) -> Caller:
    owner, policies = directory.in_dialect(owner), None
    if session.policies is not None:
        managed = filter(None, map(directory.policy_text, session.policy_arns))
        widen = wider_deny if session.role else minio_restrictions  # MinIO has no IAM roles.
        policies = (
            *[directory.compiled(text, widen) for text in session.policies],
            *map(directory.compiled, managed),
        )
    denials = session.denials
    if session.pin is not None:
        owner, denials = dataclasses.replace(owner, pin=session.pin), (*denials, _ONLY_READS)
    if denials:
        # A service account has limits of its own.
        limits = owner.session if policies is None else policies
        allowed = (compiled_policy(_ALLOW_ALL),) if limits is None else limits
        policies = (*allowed, *map(compiled_policy, denials))
    temporary = _FromToken(
        session.issued, session.expires, session.anchors, session.transitive_tags, session=session
    )
    caller = in_session(
        owner, access_key=access_key, temporary=temporary, policies=policies, tags=session.tags
    )
    if not session.claims:
        return caller
    claims = Claims.unpacked(session.claims)
    if session.provider == JWT_PROVIDER and not session.role:
        return as_oidc_user(caller, claims)
    return with_claims(caller, session.provider, claims.values, claims.unknown)


def _letters(data: bytes) -> str:
    return base64.b32encode(data).decode()
