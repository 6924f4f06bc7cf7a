"""Application of a setup file: on command, which always wins, or at a server's start, which never goes back in time."""

from __future__ import annotations

from objstore.cluster.feature_level import FeatureGate
from objstore.model.errors import ObjstoreError
from objstore.model.features import SETUP_FILES
from objstore.setup.buckets import BucketPlanner
from objstore.setup.file import Setup
from objstore.setup.identities import IdentityPlanner
from objstore.setup.ledger import LastRun, Ledger, RunLock
from objstore.setup.plan import Plan
from objstore.setup.problems import cause_of
from objstore.setup.records import Records
from objstore.setup.store import Store


class OutdatedSetup(Exception):
    """A server does not apply this file at its start. The message says why."""


class RevokedKey(OutdatedSetup):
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
        return plan

    async def apply(self, setup: Setup) -> Plan:
        plan = await self.plan(setup)
        if plan.steps or not await self.is_applied(setup):
            async with self._lock.held():
                await self._run(setup, plan := await self.plan(setup), is_from_start=False)
        return plan

    async def apply_at_start(self, setup: Setup) -> Plan | None:
        """Return None if the file was applied before. Raises `OutdatedSetup`."""
        if not await self._is_due(setup):  # An ordinary restart needs no etcd.
            return None
        async with self._lock.held():
            if not await self._is_due(setup):
                return None
            plan = await self._compare(setup)
            for place, pair in ((step.place, pair) for step in plan.steps for pair in step.keys):
                is_known = pair in plan.stored_keys or await self._ledger.has_had(pair)
                if is_known and not plan.stored_keys.get(pair):
                    raise RevokedKey(f"it would restore a revoked key of {place}")
            plan.problems.require_none()
            await self._run(setup, plan, is_from_start=True)
        return plan

    async def is_applied(self, setup: Setup) -> bool:
        last = await self._ledger.last_run()
        return last.is_complete and last.digest == self._ledger.digest(setup)

    async def _is_due(self, setup: Setup) -> bool:
        last = await self._ledger.last_run()
        if last.digest == self._ledger.digest(setup):
            return not last.is_complete
        # Without other nodes and commands, an earlier content means that an edit was undone.
        is_only_source = last.is_from_start and not self._node
        if not is_only_source and await self._ledger.has_had(setup):
            raise OutdatedSetup("a newer setup has replaced it")
        return True

    async def _compare(self, setup: Setup) -> Plan:
        plan = Plan((await self._ledger.last_run()).owned)
        identities = IdentityPlanner(self.store, setup, plan, await Records.read(self.store))
        await identities.plan()
        await BucketPlanner(self.store, setup.file.buckets, plan, identities.after).plan()
        return plan

    async def _run(self, setup: Setup, plan: Plan, *, is_from_start: bool) -> None:
        """Claim everything first, so that the next file also removes what an interrupted run has created."""
        ledger, digest = self._ledger, self._ledger.digest(setup)
        await FeatureGate(self.store.control).require(SETUP_FILES)
        claimed = plan.owned | {
            key: names | plan.owned.get(key, set()) for key, names in plan.declared.items()
        }
        await self._lock.renew()
        await ledger.save(LastRun(digest, claimed, is_from_start=is_from_start))
        for value in (setup, *plan.stored_keys):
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
        await ledger.save(
            LastRun(digest, plan.declared, is_complete=True, is_from_start=is_from_start)
        )


def failure_of(error: ObjstoreError) -> str:
    return ": ".join([*getattr(error, "__notes__", ()), cause_of(error)])
