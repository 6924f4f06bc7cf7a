"""The intermediate form of a changed IAM record, which gives no more access than its old or its new form (`plan.py`)."""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from objstore.iam.entities.users import new_key
from objstore.iam.state.directory import Directory
from objstore.iam.state.records import AccessKey, Entity, ManagedPolicy, ServiceAccount
from objstore.policy.intersection import intersection
from objstore.setup.iam_records import DENY_ALL, IamRecords

_ALLOW_ALL: Final = '{"Statement":{"Effect":"Allow","Action":"*","Resource":"*"}}'
_INLINE_NAME: Final = "unfinished-setup"


class Narrowing(NamedTuple):
    """Narrows records between two states of an account."""

    directory: Directory
    before: IamRecords
    after: IamRecords

    def between(self, old: Any, new: Any) -> Any:
        if isinstance(old, ManagedPolicy):
            version = replace(new.versions[-1], text=intersection([old.text], [new.text]))
            return replace(new, versions=(*new.versions[:-1], version))
        if isinstance(old, ServiceAccount):
            return self._service_account(old, new)
        return replace(self._permissions(old, new), keys=self._keys(old, new))

    def _service_account(self, old: ServiceAccount, new: ServiceAccount) -> ServiceAccount:
        policy = intersection([old.policy or _ALLOW_ALL], [new.policy or _ALLOW_ALL])
        is_same_key = (old.keys, old.owner_id) == (new.keys, new.owner_id)
        expires = min(filter(None, (old.expires, new.expires)), default=None)
        return replace(old, policy=policy if is_same_key else DENY_ALL, expires=expires)

    def _permissions(self, old: Entity, new: Entity) -> Entity:
        if (old.boundary, old.path, dict(old.tags)) != (new.boundary, new.path, dict(new.tags)):
            policy = DENY_ALL  # Any statement may depend on these.
        else:
            policy = intersection(self.before.policies_of(old), self.after.policies_of(new))
        return replace(
            old, inline=((_INLINE_NAME, policy),), attached=(), groups=(), is_disabled=False
        )

    def _keys(self, old: Entity, new: Entity) -> tuple[AccessKey, ...]:
        unsealed = self.directory.unsealed
        kept = [
            two if one.is_active else one
            for one in old.keys
            for two in new.keys
            if (one.access_key, unsealed(one)) == (two.access_key, unsealed(two))
        ]
        if old.has_active_key and new.has_active_key and not kept:
            # A random key keeps the user's service accounts working.
            kept.append(new_key(self.directory, old.created)[0])
        return tuple(kept)
