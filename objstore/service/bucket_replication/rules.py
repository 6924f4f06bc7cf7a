"""Changes of a bucket's replication configuration: saving rules with their authors, and requesting a resync."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any, Final

from msgspec.structs import astuple, replace

from objstore.model.buckets.replication import ReplicationRule
from objstore.model.errors import (
    AccessDenied,
    BadRequestError,
    InvalidArgument,
    NoSuchBucket,
    NoSuchReplicationConfiguration,
    OperationAborted,
    UpgradeIncomplete,
)
from objstore.model.instant import Instant
from objstore.model.objects import BucketRecord, Versioning
from objstore.model.targets import Target, mc_prefix
from objstore.policy.caller import Caller
from objstore.policy.grant import Grant, RuleGrant
from objstore.s3.authorization.auth_context import AuthorizationContext
from objstore.s3.configurations.bucket_replication import REPLICATION, SavedReplication
from objstore.s3.configurations.kind import Configuration
from objstore.service.configurations.items import key_in_use
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.ports import Call, SetConfiguration
from objstore.service.registry import BucketRegistry
from objstore.service.targets.grants import grant_of, reads_everything, replication_denial
from objstore.service.targets.registry import TargetRegistry

__all__ = ["ReplicationRules"]

_NO_RULES: Final = SavedReplication("", ())
_TRIES_MAX: Final = 16
_FORMER_GRANTS_MAX: Final = 16
"""For each destination."""


class ReplicationRules:
    """Every API changes replication rules through this class."""

    def __init__(
        self,
        registry: BucketRegistry,
        configurations: ConfigurationService,
        targets: TargetRegistry,
    ) -> None:
        self._registry = registry
        self._configurations = configurations
        self._targets = targets

    async def read(self, bucket: BucketRecord) -> SavedReplication:
        return await self._configurations.read(bucket, REPLICATION) or _NO_RULES

    def saving(self, handler: SetConfiguration) -> SetConfiguration:
        """Wrap the generic Put and Delete of bucket configurations."""

        async def put(call: Call, request: Configuration) -> Any:
            if request.kind is not REPLICATION:
                return await handler(call, request)
            if request.value is not None:
                return await self._save(call, request.value)
            await handler(call, request)
            # As in MinIO: `mc replicate rm --all` does not remove its targets itself.
            for target in await self._targets.list(mc_prefix(call.bucket.bucket_id)):
                await self._targets.remove(target.name)
            return None

        return put

    async def resync(
        self, context: AuthorizationContext, bucket: BucketRecord, destination: str
    ) -> None:
        """Request a resync of `TARGET/BUCKET`, or of all destinations if that is empty."""

        async def change(old: SavedReplication) -> SavedReplication:
            if not old.rules:
                raise NoSuchReplicationConfiguration(bucket_name=bucket.name)
            names = [name for name in old.by_destination if destination in {"", name}]
            if not names:
                raise InvalidArgument(
                    "No enabled rule has this destination. Name one as TARGET/BUCKET."
                )
            for name in names:
                await self.require_control(context, bucket, name)
            resyncs = dict(old.resyncs) | dict.fromkeys(names, context.now)
            return replace(old, resyncs=tuple(sorted(resyncs.items())))

        await self._change(bucket, context.now, change)

    async def require_control(
        self, context: AuthorizationContext, bucket: BucketRecord, destination: str
    ) -> None:
        """Raise unless the caller may use a destination's target, and could itself read what its rules copy."""
        await self._require_grant(context, bucket, destination)
        saved, own = await self.read(bucket), grant_of(context)
        grants = [saved.grant_of(rule) for rule in saved.by_destination.get(destination, ())]
        is_author = all(g and (g.author, g.session) == (own.author, own.session) for g in grants)
        if not (is_author or reads_everything(context.caller, bucket)):
            raise AccessDenied(
                f"Another user saved the rules for {destination}. You need s3:GetObjectVersion on the whole bucket, without "
                "any Deny or condition. Otherwise save the same rules first, which limits them to what you may read."
            )

    async def require_may_define(self, caller: Caller, target: Target) -> None:
        """Raise `AccessDenied` if a definition would give the caller the server's credentials or the replicas of others."""
        if target.kind != "s3" or caller.identity.is_root:
            return
        if target.uses_server_credentials:
            raise AccessDenied("Only root can give a target the server's AWS credentials.")
        old = await self._targets.find(target.name)
        if old is not None and (old.kind, old.url) == (target.kind, target.url):
            return
        async for bucket in self._registry.scan():
            is_used = (await self.read(bucket)).uses(target.name)
            if is_used and not reads_everything(caller, bucket):
                raise AccessDenied(
                    f"A bucket that you may not read in full replicates to {target.name}. Ask root to set its address."
                )

    async def _save(self, call: Call, new: SavedReplication) -> None:
        bucket, context = call.bucket, call.permission.context
        if await self._registry.versioning.get(bucket, call.now) is not Versioning.ENABLED:
            raise BadRequestError(
                "Versioning must be 'Enabled' on the bucket to apply a replication configuration"
            )

        async def change(old: SavedReplication) -> SavedReplication:
            # A partition may not have seen the resync requests yet.
            destinations = {rule.destination for rule in new.rules}
            resyncs = tuple(one for one in old.resyncs if one[0] in destinations)
            grants = await self._grants(context, bucket, old, new)
            return replace(new, resyncs=resyncs, grants=_stored(grants, old))

        async def without_grants(old: SavedReplication) -> SavedReplication:
            return replace(await change(old), grants=())

        try:
            await self._change(bucket, call.now, change)
        except UpgradeIncomplete:  # Older nodes would copy everything.
            if not reads_everything(context.caller, bucket):
                raise
            await self._change(bucket, call.now, without_grants)

    async def _grants(
        self,
        context: AuthorizationContext,
        bucket: BucketRecord,
        old: SavedReplication,
        new: SavedReplication,
    ) -> dict[ReplicationRule, Grant | None]:
        """Make the caller the author of the rules that it adds or changes, or of all if it changes nothing.

        Tools save the whole document to edit one rule. That must not lend the caller's permissions to the other rules.
        """
        own = grant_of(context)
        kept = {_meaning(rule): old.grant_of(rule) for rule in old.rules}
        if kept.keys() == set(map(_meaning, new.rules)):
            with suppress(AccessDenied):
                for destination in new.by_destination:
                    await self._require_grant(context, bucket, destination)
                kept = {}
        changed = {r.destination for r in new.rules if r.is_enabled and _meaning(r) not in kept}
        for destination in sorted(changed):
            await self._require_grant(context, bucket, destination)
        return {rule: kept.get(_meaning(rule), own) for rule in new.rules}

    async def _require_grant(
        self, context: AuthorizationContext, bucket: BucketRecord, destination: str
    ) -> None:
        name, _, remote = destination.partition("/")
        target = await self._targets.find(name)
        if target is None or target.kind != "s3" or not target.allows(bucket.name):
            raise BadRequestError(
                f"The bucket has no S3 target {name}. An administrator adds one with "
                f"`objstore-node target add {name} s3 URL`."
            )
        if denial := replication_denial(context, bucket, target):
            raise AccessDenied(f"{context.caller.identity.name} {denial}.")
        if not target.reaches(remote):
            raise AccessDenied(f"The option `destinations` of the target {name} excludes {remote}.")

    async def _change(
        self,
        bucket: BucketRecord,
        now: Instant,
        change: Callable[[SavedReplication], Awaitable[SavedReplication]],
    ) -> None:
        """Replace the configuration, and start over if another request has replaced it meanwhile."""

        def check_unchanged(_: SavedReplication, present: BucketRecord) -> None:
            if key_in_use(present, REPLICATION) != key_in_use(bucket, REPLICATION):
                raise OperationAborted(bucket_name=bucket.name)

        kind = replace(REPLICATION, validate=check_unchanged)
        for _ in range(_TRIES_MAX):
            with suppress(OperationAborted):
                changed = await change(await self.read(bucket))
                return await self._configurations.write(bucket, kind, changed, now)
            found = await self._registry.find(bucket.name)
            if found is None or found.bucket_id != bucket.bucket_id:
                raise NoSuchBucket(bucket_name=bucket.name)
            bucket = found
        raise OperationAborted(bucket_name=bucket.name)


def _meaning(rule: ReplicationRule) -> tuple[object, ...]:
    """Return a rule without the differences that arise when a client reads and writes it."""
    plain = replace(rule, filter=None, bucket_arn="", kms_objects=rule.kms_objects is not False)
    values = (*astuple(plain), rule.filter.prefix, rule.filter.tags, rule.markers is None)
    return tuple(value or None for value in values)


def _stored(
    grants: Mapping[ReplicationRule, Grant | None], old: SavedReplication
) -> tuple[RuleGrant, ...]:
    """Return the grants of each destination: the present ones, then the latest former ones."""
    found: dict[str, dict[Grant, list[str]]] = {rule.destination: {} for rule in grants}
    for rule, grant in grants.items():
        if grant is not None:
            found[rule.destination].setdefault(grant, []).append(rule.rule_id)
    for name, present in found.items():
        former = [g.grant for g in old.grants if g.destination == name and g.grant not in present]
        present.update({grant: [] for grant in former[:_FORMER_GRANTS_MAX]})
    return tuple(
        RuleGrant(name, grant, tuple(ids)) for name in found for grant, ids in found[name].items()
    )
