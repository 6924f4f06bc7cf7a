"""Application of a setup file: on command, which always wins, or at a server's start, which never goes back in time."""

from __future__ import annotations

from functools import partial
from typing import Final

from objstore.cluster.feature_level import FeatureGate
from objstore.model.errors import ObjstoreError, UpgradeIncomplete
from objstore.model.features import SETUP_FILES
from objstore.setup.buckets import BucketPlanner
from objstore.setup.file import Setup
from objstore.setup.identities import IdentityPlanner
from objstore.setup.ledger import LastRun, Ledger, RunLock
from objstore.setup.plan import Plan
from objstore.setup.problems import cause_of
from objstore.setup.records import Records
from objstore.setup.store import Store

_FEW: Final = 3


class OutdatedSetup(Exception):
    """A server does not apply this file at its start. The message says why."""


class SuspectSetup(OutdatedSetup):
    """The file may be new, so that an operator expects its other changes."""


class SetupRunner:
    """Its methods raise `SetupError` before any change. A failed write raises its own error, which `failure_of` describes."""

    def __init__(self, store: Store, node: str) -> None:
        """`node` is empty on a standalone server."""
        self.store, self._node = store, node
        self._ledger = Ledger(store.control, store.directory.sealer)
        self._lock = RunLock(store.control, node)

    async def plan(self, setup: Setup) -> Plan:
        plan = await self._compare(setup)
        plan.problems.require_none()
        if not await FeatureGate(self.store.control).is_supported(SETUP_FILES):
            raise UpgradeIncomplete(
                "a node runs an older release; `objstore-node cluster status` shows which"
            )
        return plan

    async def apply(self, setup: Setup) -> Plan:
        plan = await self.plan(setup)
        if plan.steps or not await self.is_applied(setup):
            async with self._lock.held():
                await self._run(setup, plan := await self.plan(setup))
        return plan

    async def apply_at_start(self, setup: Setup) -> Plan | None:
        """Return None if the file was applied before. Raises `OutdatedSetup`."""
        if not await self._is_due(setup):  # An ordinary restart needs no etcd.
            return None
        async with self._lock.held():
            if not await self._is_due(setup):
                return None
            plan = await self._compare(setup)
            await self._require_no_revoked_key(plan)
            plan.problems.require_none()
            _require_few_removals(plan)
            await self._ledger.save_start(self._node, setup)
            await self._run(setup, plan)
        return plan

    async def _require_no_revoked_key(self, plan: Plan) -> None:
        for place, pair in ((step.place, pair) for step in plan.steps for pair in step.keys):
            is_known = pair in plan.stored_keys or await self._ledger.has_had(pair)
            if is_known and not plan.stored_keys.get(pair):
                raise SuspectSetup(f"it would restore a revoked key of {place}")

    async def is_applied(self, setup: Setup) -> bool:
        last = await self._ledger.last_run()
        return last.is_complete and last.digest == self._ledger.digest(setup)

    async def _is_due(self, setup: Setup) -> bool:
        last = await self._ledger.last_run()
        if last.digest == self._ledger.digest(setup):
            await self._ledger.save_start(self._node, setup)
            return not last.is_complete
        if last.digest == await self._ledger.last_start(self._node):
            return True  # This node had the current file, so an earlier content is a reverted edit.
        # An old file stays old if its secrets are rotated.
        changed = setup if last.file_digest == self._ledger.digest(setup.file) else setup.file
        if await self._ledger.has_had(changed):
            await self._ledger.save_start(self._node, setup)
            raise OutdatedSetup("a newer setup has replaced it")
        return True

    async def _compare(self, setup: Setup) -> Plan:
        plan = Plan((await self._ledger.last_run()).owned)
        identities = IdentityPlanner(self.store, setup, plan, await Records.read(self.store))
        await identities.plan()
        await BucketPlanner(self.store, setup.file.buckets, plan, identities.after).plan()
        return plan

    async def _run(self, setup: Setup, plan: Plan) -> None:
        """Claim everything first, so that the next file also removes what an interrupted run has created."""
        ledger = self._ledger
        run = partial(LastRun, ledger.digest(setup), file_digest=ledger.digest(setup.file))
        await FeatureGate(self.store.control).require(SETUP_FILES)
        claimed = plan.owned | {
            key: names | plan.owned.get(key, set()) for key, names in plan.declared.items()
        }
        await self._lock.renew()
        await ledger.save(run(claimed))
        for value in (setup, setup.file, *plan.stored_keys):
            await self._lock.renew()
            await ledger.mark(value)
        for step in plan.ordered_steps():
            try:
                await self._lock.renew()
                await step.write()
                await ledger.mark(*step.keys)
            except ObjstoreError as error:
                error.add_note(step.place)
                raise
        await self._lock.renew()
        await ledger.save(run(plan.declared, is_complete=True))


def _require_few_removals(plan: Plan) -> None:
    """A truncated TOML file can be valid, and a later start would not restore the keys."""
    had, declared = plan.owned.get("users", set()), plan.declared["users"]
    removed = len(had - declared)
    if removed and (not declared or removed > max(_FEW, len(had) // 2)):
        raise SuspectSetup(
            f"it may be truncated, because it would remove {removed} of {len(had)} users"
        )


def failure_of(error: ObjstoreError) -> str:
    return ": ".join([*getattr(error, "__notes__", ()), cause_of(error)])
