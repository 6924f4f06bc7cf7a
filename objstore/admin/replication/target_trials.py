"""The test of an S3 target: a trial of replication for each destination that rules or the request name."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Final

from objstore.bucket_replication.trial import Plan, Trial
from objstore.model.encryption import EncryptionMode
from objstore.model.instant import Clock
from objstore.model.objects import BucketRecord
from objstore.model.targets import Target
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import S3Client, S3Endpoint
from objstore.runtime.tasks import gather
from objstore.s3.configurations.bucket_replication import REPLICATION
from objstore.s3.configurations.encryption import ENCRYPTION
from objstore.s3.configurations.object_lock import has_object_lock
from objstore.service.configurations.operations import ConfigurationService
from objstore.service.registry import BucketRegistry

__all__ = ["TargetTrials"]

_PLANS_MAX: Final = 16


@dataclass(frozen=True)
class TargetTrials:
    """Uses the target's own keys, and nothing that replication has learned about it."""

    buckets: BucketRegistry
    configurations: ConfigurationService
    clock: Clock
    host_id: bytes

    async def run(
        self, target: Target, remote: str, timeout_s: float
    ) -> tuple[list[str], list[str]]:
        """Return the errors and the warnings. `remote` limits the test to one destination bucket."""
        if remote and not target.reaches(remote):
            return [f"the option `destinations` excludes {remote}"], []
        plans = list(
            {plan: None async for plan in self._plans(target) if remote in {"", plan.remote}}
        )
        literal = [one for one in target.listed("destinations") if set(one).isdisjoint("*?[")]
        plans = plans or [Plan(name) for name in ([remote] if remote else literal)]
        errors: list[str] = []
        warnings: list[str] = []
        if not plans or len(plans) > _PLANS_MAX:
            tested = f"{_PLANS_MAX} of {len(plans)} rules were" if plans else "the keys were"
            warnings.append(f"only {tested} tested; name a destination with `target test --bucket`")
        async with S3Client(S3Endpoint.of_target(target), self.clock) as client:

            async def run(plan: Plan) -> None:
                trial = Trial(client, target, plan, self.clock.now())
                try:
                    async with asyncio.timeout(timeout_s):
                        await trial.run()
                except (OutboundError, TimeoutError) as error:
                    cause = str(error) or f"the test did not finish within {timeout_s:g} seconds"
                    errors.append(f"{plan.remote}: {cause}")
                warnings.extend(f"{plan.remote}: {one}" for one in trial.warnings)

            await gather(map(run, plans[:_PLANS_MAX]))
        return sorted(set(errors)), sorted(set(warnings))

    async def _plans(self, target: Target) -> AsyncIterator[Plan]:
        async for bucket in self.buckets.scan():
            saved = await self.configurations.read(bucket, REPLICATION)
            for rule in saved.rules if saved else ():
                name, _, remote = rule.destination.partition("/")
                if name != target.name or not rule.is_enabled:
                    continue
                encryption = await self._encryption(bucket)
                is_excluded = encryption is EncryptionMode.KMS and rule.kms_objects is False
                yield Plan(
                    remote,
                    own_id=self.host_id if remote == bucket.name else None,
                    prefix=rule.filter.prefix or "",
                    markers=rule.sends_markers,
                    storage_class=rule.storage_class,
                    kms_key_id=rule.kms_key_id,
                    encryption=None if is_excluded else encryption,
                    has_lock=has_object_lock(bucket),
                )

    async def _encryption(self, bucket: BucketRecord) -> EncryptionMode | None:
        default = await self.configurations.read(bucket, ENCRYPTION)
        return default.mode if default else None
