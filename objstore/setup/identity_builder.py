"""The builder that turns the declarations of a setup file into IAM records. It validates them as the IAM API does."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from objstore.iam.call import IamCall
from objstore.iam.entities.attachments import check_inline_size
from objstore.iam.entities.managed_policies import VERSIONS_MAX, managed_policy_text
from objstore.iam.entities.users import check_access_key, new_id, with_secret, with_status
from objstore.iam.parameters import Parameters
from objstore.iam.state.records import (
    AccessKey,
    Entity,
    Kind,
    ManagedPolicy,
    PolicyVersion,
    ServiceAccount,
)
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.objects import Tags
from objstore.setup import schema
from objstore.setup.file import Setup, compact_json
from objstore.setup.iam_records import DENY_ALL, SECTIONS, IamRecords, declarations_of, key_pair_of
from objstore.setup.plan import KeyPair, Plan
from objstore.setup.problems import Conflict
from objstore.setup.quantities import parse_limit
from objstore.setup.store_services import StoreServices

_EXPIRY_YEARS: Final = range(1971, 9999)
"""The years in which a service account can expire. In any time zone, they give a positive timestamp that a date can show."""
_PLACEHOLDER_VERSION: Final = 0
"""The number of the only version of a blank policy. The first real version replaces it, and has the number 1."""


class KeyHistory(NamedTuple):
    """What the store's past means for the access keys that a file declares."""

    reassignable_keys: set[str]
    """The stored access keys that the file may give to any identity, because their holders are declared or removed by it."""
    unrevoked_pairs: set[KeyPair]
    """The key pairs that a start may activate: those that are active, were active when a start removed them, or are unknown."""
    is_known_file: bool
    """Whether an earlier run had the same file."""


class IdentityBuilder:
    """Builds the record of each declared identity, and puts it into the planned records, `after`.

    The caller builds policies, groups, users and service accounts in this order, so that each finds those that it refers to.
    An invalid declaration raises `ValueError` or an IAM error, and one that does not fit this store raises `Conflict`.
    """

    def __init__(
        self,
        store: StoreServices,
        setup: Setup,
        plan: Plan,
        before: IamRecords,
        after: IamRecords,
        key_history: KeyHistory,
    ) -> None:
        self._root = store.root
        self._directory = store.directory
        self._now = store.directory.now()
        self._setup = setup
        self._plan = plan
        self._before = before
        self._after = after
        self._key_history = key_history
        self._assigned_keys: set[str] = set()
        """The access keys of the declarations that were built so far."""

    def build(self, kind: Kind, name: str, restored: Any) -> None:
        """Build the record that the file declares under this name, and put it into the planned records.

        What a file cannot declare, such as the ID, comes from the `restored` copy, or from the stored record if that is None.
        """
        record_key = (kind, name.lower())
        existing = self._after.items.get(record_key) or self._before.items.get(record_key)
        if existing is not None:
            self._require_same_case(kind, name, existing)
        old: Any = restored or existing
        declared = declarations_of(self._setup.file, kind)[name]

        if kind is Kind.SERVICE_ACCOUNT:
            account = self._build_service_account(name, old, declared)
            # A service account whose only key must stay revoked is not created.
            if account.keys:
                self._after.items[record_key] = self._with_safeguards(kind, old, account)
            return

        if old is None:
            old = self._blank_record(kind, name)
        # If the declaration is invalid, this record stays, and prevents further errors in the declarations that refer to it.
        self._after.items[record_key] = old
        new: ManagedPolicy | Entity
        if kind is Kind.POLICY:
            new = self._build_policy(old, declared)
        elif kind is Kind.GROUP:
            new = self._build_group(old, declared)
        else:
            new = self._build_user(old, declared)
        self._after.items[record_key] = self._with_safeguards(kind, old, new)

    def _require_same_case(self, kind: Kind, name: str, existing: Any) -> None:
        """Raise an error if a declared name differs only in case from that of an existing record. IAM cannot store both."""
        if existing.name == name:
            return
        # If the run removes the existing record, this one prevents further errors in the declarations that refer to the name.
        self._after.items.setdefault((kind, name.lower()), replace(existing, name=name))
        message = f"its name differs from {existing.name} only in case"
        if existing.name in declarations_of(self._setup.file, kind):
            raise ValueError(message)  # The file declares both names, so it fits no store.
        raise Conflict(message)

    def _with_safeguards(self, kind: Kind, old: Any, new: Any) -> Any:
        """Return `new`, but with the old permissions boundary or session policy if a possibly truncated file has dropped it.

        Both only restrict access, so a declaration that is cut off before them would give more access than the complete one.
        """
        if old is None or not self._plan.may_be_truncated:
            return new
        place = f"{SECTIONS[kind]}.{old.name}"
        if kind is Kind.USER and old.boundary and not new.boundary:
            self._plan.report_kept_safeguard(f"{place}.permissions_boundary")
            return replace(new, boundary=old.boundary)
        if kind is Kind.SERVICE_ACCOUNT and old.policy and not new.policy:
            self._plan.report_kept_safeguard(f"{place}.policy")
            return replace(new, policy=old.policy)
        return new

    def _blank_record(self, kind: Kind, name: str) -> Any:
        """Return a new policy, group or user that has a new ID and grants nothing. Raises an IAM error if the name is invalid."""
        parameter = f"{kind.value.capitalize()}Name"  # As in an IAM request, such as UserName.
        Parameters({parameter: name}).new_name(parameter)
        # The prefixes of the IDs are those of AWS.
        if kind is Kind.USER:
            return Entity(name=name, entity_id=new_id("AIDA"), created=self._now)
        if kind is Kind.GROUP:
            return Entity(name=name, entity_id=new_id("AGPA"), created=self._now)
        return ManagedPolicy(
            name=name,
            policy_id=new_id("ANPA"),
            created=self._now,
            versions=(PolicyVersion(_PLACEHOLDER_VERSION, DENY_ALL, self._now),),
            default=_PLACEHOLDER_VERSION,
            newest=_PLACEHOLDER_VERSION,
        )

    # --- policies, groups and users

    def _build_policy(self, old: ManagedPolicy, document: object) -> ManagedPolicy:
        """Return the policy with the document as its new default version. The oldest versions give way at IAM's limit."""
        number = old.newest + 1
        versions = [version for version in old.versions if version.number != _PLACEHOLDER_VERSION]
        versions.append(PolicyVersion(number, self._policy_text(document), self._now))
        return replace(old, versions=tuple(versions[-VERSIONS_MAX:]), default=number, newest=number)

    def _policy_text(self, document: object, inline_name: str | None = None) -> str:
        """Validate a policy document, and the name of an inline policy, as the IAM API does. Return the text to store."""
        request = {"PolicyDocument": compact_json(document)}
        if inline_name is not None:
            request["PolicyName"] = inline_name
        return managed_policy_text(IamCall(self._root, Parameters(request), self._now))

    def _build_group(self, old: Entity, declared: schema.Group) -> Entity:
        """Return the group with its declared policies, path and state."""
        group = self._with_policies_and_path(Kind.GROUP, old, declared)
        return replace(group, is_disabled=not declared.enabled)

    def _build_user(self, old: Entity, declared: schema.User) -> Entity:
        """Return the user with exactly its declared keys, policies, groups, permissions boundary, tags and rate limit."""
        keys = self._build_keys(old.name, old.keys, declared)
        self._require_manual_keys_declared(old, keys)
        user = self._with_policies_and_path(Kind.USER, old, declared)
        groups = [self._after.require(Kind.GROUP, name) for name in sorted(set(declared.groups))]
        boundary = ""
        if declared.permissions_boundary:
            boundary = self._after.policy_arn(declared.permissions_boundary)
        return replace(
            user,
            keys=keys,
            groups=tuple(group.entity_id for group in groups),
            boundary=boundary,
            tags=_validated_tags(declared.tags),
            rate_limit=parse_limit(declared.limit) if declared.limit else None,
        )

    def _require_manual_keys_declared(self, old: Entity, new_keys: tuple[AccessKey, ...]) -> None:
        """Raise `Conflict` if a user that an operator has created by hand would lose a key when a file first declares it."""
        lost_keys = {key.access_key for key in old.keys} - {key.access_key for key in new_keys}
        exists = self._before.find(Kind.USER, old.name) is not None
        was_declared = old.name in self._plan.owned.get("users", ())
        if lost_keys and exists and not was_declared:
            raise Conflict(
                f"the user exists with the key {min(lost_keys)}: name it in access_key or second_key, or remove the key first"
            )

    def _with_policies_and_path(
        self, kind: Kind, old: Entity, declared: schema.User | schema.Group
    ) -> Entity:
        """Return a user or group with its declared inline policies, attached policies and path."""
        inline = {}
        for name, document in declared.inline_policies.items():
            inline[name] = self._policy_text(document, inline_name=name)
        check_inline_size(kind, old.name, inline.values())
        arns = {self._after.policy_arn(name) for name in declared.policies}
        path = Parameters({"Path": declared.path}).path()
        return replace(old, inline=tuple(inline.items()), attached=tuple(sorted(arns)), path=path)

    # --- service accounts

    def _build_service_account(
        self, name: str, old: ServiceAccount | None, declared: schema.ServiceAccount
    ) -> ServiceAccount:
        """Return the declared service account. `old` is None for a new one.

        A new one has no key if that key was revoked and the run is a server's start, which does not restore it.
        """
        if declared.user == schema.ROOT_USER:
            owner_name = self._root.identity.name
            owner_id = ""
        else:
            user = self._after.require(Kind.USER, declared.user)
            owner_name = user.name
            owner_id = user.entity_id
            if not user.keys:
                self._plan.notes.append(
                    f"The service account {name} does not work, because its user has no access key."
                )
        expires = self._expiry(name, declared.expires) if declared.expires else None
        old_keys = old.keys if old else ()
        return ServiceAccount(
            name=name,
            created=old.created if old else self._now,
            owner=owner_name,
            owner_id=owner_id,
            keys=self._build_keys(name, old_keys, declared),
            policy="" if declared.policy is None else self._policy_text(declared.policy),
            expires=expires,
            label=declared.name,
            description=declared.description,
        )

    def _expiry(self, account_name: str, expires: datetime) -> Instant:
        """Return a service account's expiry time, rounded down to a second. Add a warning if that time has passed."""
        if expires.year not in _EXPIRY_YEARS:
            raise ValueError("expires must be after 1970 and before 9999")
        if expires.timestamp() * MS_PER_SECOND <= self._now:
            self._plan.warnings.append(
                f"service_accounts.{account_name}: it expired on {expires:%Y-%m-%d}."
            )
        return Instant(int(expires.timestamp()) * MS_PER_SECOND)

    # --- access keys

    def _build_keys(
        self,
        name: str,
        old_keys: tuple[AccessKey, ...],
        holder: schema.User | schema.ServiceAccount,
    ) -> tuple[AccessKey, ...]:
        """Return the access keys that the user or service account `name` has after the run: those that it declares."""
        old_by_access_key = {key.access_key: key for key in old_keys}
        keys = []
        for declared in holder.key_pairs(name):
            self._claim_access_key(declared.access_key)
            old = old_by_access_key.get(declared.access_key)
            is_enabled = holder.enabled and declared.enabled
            key = self._build_key(declared.access_key, old, is_enabled=is_enabled)
            if key is not None:
                keys.append(key)
        return tuple(keys)

    def _claim_access_key(self, access_key: str) -> None:
        """Reserve an access key for one declaration. Raises an error if it is invalid, or if another identity uses it."""
        check_access_key(access_key)
        if access_key in self._assigned_keys:
            raise ValueError(f"the access key {access_key} is already in use")
        is_reassignable = access_key in self._key_history.reassignable_keys
        if self._directory.is_key_taken(access_key) and not is_reassignable:
            raise Conflict(f"the access key {access_key} is already in use")
        self._assigned_keys.add(access_key)

    def _build_key(
        self, access_key: str, old: AccessKey | None, *, is_enabled: bool
    ) -> AccessKey | None:
        """Return a key with its declared secret and state. If the file has no secret for it, it keeps that of `old`.

        If the key must stay revoked, return `old` unchanged. That is None if the holder does not have the key.
        """
        key = old or AccessKey(access_key=access_key, secret=b"", created=self._now)
        if access_key in self._setup.secrets:
            key = with_secret(self._directory, key, self._setup.secrets[access_key])
        if self._must_stay_revoked(key, is_enabled=is_enabled):
            self._plan.withhold_key(access_key)
            return old
        if not key.secret:
            raise Conflict(f'the new key {access_key} needs secret_key = {{ env = "VARIABLE" }}')
        if key.is_active != is_enabled:
            return with_status(self._directory, key, is_active=is_enabled)
        return key

    def _must_stay_revoked(self, key: AccessKey, *, is_enabled: bool) -> bool:
        """Return whether this declared key was revoked, and the run is a server's start, which must not restore it."""
        if not self._plan.is_at_start:
            return False
        if not key.secret:
            # Neither the file nor the store has a secret for the key. An earlier run of the same file can only have succeeded
            # if the key existed then, so it has been removed since.
            return self._key_history.is_known_file
        if not is_enabled:
            return False  # A key that is declared as disabled restores no access.
        # A pair is unrevoked if it is active, was active when a start removed it, or is new to the store.
        return key_pair_of(self._directory, key) not in self._key_history.unrevoked_pairs


def _validated_tags(tags: Mapping[str, str]) -> Tags:
    """Return a user's tags as they are stored. They pass through the parameters of an IAM request, whose parser checks them."""
    request = {}
    for number, (key, value) in enumerate(tags.items(), start=1):
        request[f"Tags.member.{number}.Key"] = key
        request[f"Tags.member.{number}.Value"] = value
    return Parameters(request).tags()
