"""The narrowed form of a changed IAM record, which gives no more access than either its old or its new form.

A run writes this form before it changes any bucket policy or grants anything. `plan.py` explains why.
"""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from objstore.iam.entities.users import new_key
from objstore.iam.state.directory import Directory
from objstore.iam.state.records import AccessKey, Entity, ManagedPolicy, ServiceAccount
from objstore.policy.intersection import intersection
from objstore.setup.iam_records import DENY_ALL, IamRecords

_ALLOW_ALL: Final = '{"Statement":{"Effect":"Allow","Action":"*","Resource":"*"}}'
_INLINE_POLICY_NAME: Final = "unfinished-setup"
"""The name of the only policy of a narrowed user or group. An operator sees it after an interrupted run."""


class Narrowing:
    """Computes narrowed records. `before` and `after` are the account's records before and after the run."""

    def __init__(self, directory: Directory, before: IamRecords, after: IamRecords) -> None:
        self._directory = directory
        self._before = before
        self._after = after

    def between(self, old: Any, new: Any) -> Any:
        """Return a form of a policy, service account, user or group that allows only what both `old` and `new` allow."""
        if isinstance(old, ManagedPolicy):
            return _narrow_policy(old, new)
        if isinstance(old, ServiceAccount):
            return _narrow_service_account(old, new)
        entity = self._with_shared_permissions(old, new)
        return replace(entity, keys=self._shared_keys(old, new))

    def _with_shared_permissions(self, old: Entity, new: Entity) -> Entity:
        """Return the old user or group with a single inline policy, which allows only what both forms are allowed.

        It has no attached policies and no groups, so later writes to those do not change its access.
        """
        has_same_attributes = (
            old.boundary == new.boundary
            and old.path == new.path
            and dict(old.tags) == dict(new.tags)
        )
        if has_same_attributes:
            old_policies = self._before.policies_of(old)
            new_policies = self._after.policies_of(new)
            policy = intersection(old_policies, new_policies)
        else:
            policy = DENY_ALL  # The effect of any statement may depend on these attributes.
        inline = ((_INLINE_POLICY_NAME, policy),)
        return replace(old, inline=inline, attached=(), groups=(), is_disabled=False)

    def _shared_keys(self, old: Entity, new: Entity) -> tuple[AccessKey, ...]:
        """Return the keys that both forms of a user have with the same secret. Each is active only if it is active in both."""
        new_by_access_key = {key.access_key: key for key in new.keys}
        keys = []
        for old_key in old.keys:
            counterpart = new_by_access_key.get(old_key.access_key)
            if counterpart is None:
                continue
            if self._directory.unsealed(old_key) == self._directory.unsealed(counterpart):
                keys.append(counterpart if old_key.is_active else old_key)
        if not keys and old.has_active_key and new.has_active_key:
            # The service accounts of a user work only while it has an active key. A random key keeps them working.
            random_key, _secret = new_key(self._directory, old.created)
            keys.append(random_key)
        return tuple(keys)


def _narrow_policy(old: ManagedPolicy, new: ManagedPolicy) -> ManagedPolicy:
    """Return the new managed policy, with its latest version reduced to what both the old and the new document allow."""
    *earlier_versions, latest = new.versions
    narrowed = replace(latest, text=intersection([old.text], [new.text]))
    return replace(new, versions=(*earlier_versions, narrowed))


def _narrow_service_account(old: ServiceAccount, new: ServiceAccount) -> ServiceAccount:
    """Return the old service account, limited to what both session policies allow and to the earlier expiry time.

    If its key or its user changes, it is allowed nothing.
    """
    if old.keys == new.keys and old.owner_id == new.owner_id:
        # A service account without a session policy has all permissions of its user.
        policy = intersection([old.policy or _ALLOW_ALL], [new.policy or _ALLOW_ALL])
    else:
        policy = DENY_ALL
    expiry_times = [expires for expires in (old.expires, new.expires) if expires]
    return replace(old, policy=policy, expires=min(expiry_times, default=None))
