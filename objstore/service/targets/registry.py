"""The registry of outbound targets in the control store. Each definition is sealed whole, because URLs can contain secrets."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from objstore.cluster.control.cache import ControlCache
from objstore.cluster.control.keys import TARGETS
from objstore.cluster.control.store import ControlStore, Item
from objstore.cluster.feature_level import FeatureGate
from objstore.iam.state.records import account_id_of, account_named
from objstore.iam.state.sealing import Sealer
from objstore.model.errors import Corrupt
from objstore.model.features import OUTBOUND_TARGETS, REPLICATION_FALLBACKS, TARGET_GRANTS
from objstore.model.names import CanonicalId
from objstore.model.objects import BucketRecord
from objstore.model.targets import Target, check_target, target_name
from objstore.model.versioned import RecordCodec
from objstore.service.access.identities import ROOT

__all__ = ["TARGETS", "TargetRegistry", "is_granted", "serves"]

_SEALED: Final = RecordCodec(bytes, version=2)
_LEVEL_3_OPTIONS: Final = {"accounts", "destinations", "credentials", "session_token"}


def is_granted(target: Target, account: str) -> bool:
    """Return whether an account may use a target. Root's account owns all targets."""
    return bool(account) and any(
        one in {"*", account_id_of(CanonicalId(account))} or account_named(one) == account
        for one in (ROOT, *target.listed("accounts"))
    )


def serves(target: Target, bucket: BucketRecord) -> bool:
    """Return whether a target accepts a bucket's saved rules. Until it has `accounts`, the rules of any owner keep working."""
    return target.allows(bucket.name) and (
        not target.option("accounts") or is_granted(target, bucket.owner)
    )


class TargetRegistry:
    """Reads and changes targets. One that this store's key cannot open counts as absent, and is listed by `unreadable`."""

    def __init__(self, control: ControlStore, sealer: Sealer) -> None:
        self._control = control
        self._sealer = sealer
        self._cache: ControlCache[Target | None] = ControlCache(control)

    async def find(self, name: str) -> Target | None:
        entries = self._cache.entries()
        if name not in entries:
            item = await self._control.get(TARGETS + name)
            entries[name] = None if item is None else self._open(item)
        return entries[name]

    async def resolve(self, arn: str, bucket: str) -> Target | None:
        """Return the target that an ARN names, if the bucket may use it."""
        name = target_name(arn)
        target = None if name is None else await self.find(name)
        return target if target is not None and target.allows(bucket) else None

    async def list(self, prefix: str = "") -> Sequence[Target]:
        targets = map(self._open, await self._control.list(TARGETS + prefix))
        return [target for target in targets if target is not None]

    async def unreadable(self) -> Sequence[str]:
        """Return the names of targets that are damaged or were sealed with a lost store key."""
        items = await self._control.list(TARGETS)
        return [item.key.removeprefix(TARGETS) for item in items if self._open(item) is None]

    async def put(self, target: Target, *, replace: bool = True) -> bool:
        """Store a target. Return False if the name is taken and `replace` is not set. Raises `InvalidArgument`."""
        check_target(target)
        old = await self.find(target.name)
        if old is not None and not replace:
            return False
        if old is not None and old.option("accounts"):  # Omitting the option withdraws the grants.
            target = msgspec.structs.replace(target, options={"accounts": ROOT} | target.options)
        is_newer = target.options.keys() & _LEVEL_3_OPTIONS
        feature = TARGET_GRANTS if is_newer else OUTBOUND_TARGETS
        feature = REPLICATION_FALLBACKS if "may_drop" in target.options else feature
        await FeatureGate(self._control).require(feature)
        key = TARGETS + target.name
        value = _SEALED.encode(self._sealer.seal(msgspec.json.encode(target).decode(), key))
        expected = None if replace else 0
        return await self._control.put(key, value, expected_revision=expected) is not None

    async def remove(self, name: str) -> bool:
        return await self._control.delete(TARGETS + name)

    def _open(self, item: Item) -> Target | None:
        try:
            text = self._sealer.open(_SEALED.decode(item.value), item.key)
        except Corrupt:
            return None
        return msgspec.json.decode(text, type=Target)
