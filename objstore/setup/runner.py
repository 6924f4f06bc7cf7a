"""Application of a setup file: on command, which always wins, or at a server's start, which the next file can undo."""

from __future__ import annotations

from functools import partial
from typing import Final

from objstore.cluster.feature_level import FeatureGate
from objstore.model.errors import ObjstoreError, UpgradeIncomplete
from objstore.model.features import REVERSIBLE_STARTS, SETUP_FILES, Feature
from objstore.model.instant import Instant
from objstore.setup.adaptation_for_tests import SetupAdapter
from objstore.setup.buckets import BucketPlanner
from objstore.setup.file import Setup, SetupForTests
from objstore.setup.iam_records import IamRecords
from objstore.setup.identities import IdentityPlanner
from objstore.setup.ledger import LastRun, Ledger, RunLock
from objstore.setup.overwritten_values import OverwrittenValues
from objstore.setup.plan import Plan, Stage
from objstore.setup.policy_warnings import review_policies
from objstore.setup.problems import cause_of
from objstore.setup.removed_identities import RemovedIdentities
from objstore.setup.store_services import StoreServices

_OLDER_NODE: Final = "a node runs an older release; `objstore-node cluster status` shows which"


class OutdatedSetup(Exception):
    """A server does not apply this file at its start. The message says why."""


class SetupRunner:
    """Its methods raise `SetupError` before any change. A failed write raises its own error, which `failure_of` describes."""

    def __init__(self, store: StoreServices, node: str) -> None:
        """`node` is empty on a standalone server."""
        self.store, self._node = store, node
        self.ledger = Ledger(store.control, store.directory.sealer)
        self._lock = RunLock(store.control, node)

    async def plan(self, setup: Setup, *, is_unattended: bool = False) -> Plan:
        plan = await self.compare(setup, is_unattended=is_unattended)
        plan.problems.require_none()
        if not await FeatureGate(self.store.control).is_supported(_feature_of(setup, plan)):
            raise UpgradeIncomplete(_OLDER_NODE)
        return plan

    async def apply(self, setup: Setup) -> Plan:
        plan, last = await self.plan(setup), await self.ledger.last_run()
        has_remainder = last.withheld or last.kept
        if plan.steps or has_remainder or not self.ledger.is_complete_run_of(last, setup):
            async with self._lock.held():
                await self._run(setup, plan := await self.plan(setup))
        return plan

    async def apply_at_start(self, setup: Setup) -> Plan | None:
        """Return None if the file is the applied one. Raises `OutdatedSetup`."""
        plan = None
        if await self._is_due(setup):  # An ordinary restart needs no etcd.
            async with self._lock.held():
                if await self._is_due(setup):
                    plan = await self.plan(setup, is_unattended=True)
                    await self._check_serial(setup, plan)
                    await self._run(setup, plan)
        await self.remember(setup)
        return plan

    async def remember(self, setup: Setup) -> None:
        """Record that this node has the store's file, so that any other file counts as an edit."""
        await self.ledger.save_node_file(self._node, setup.file)

    async def has_content(self, started_at: Instant) -> bool:
        """Return whether the store had anything to serve before this start."""
        if (await self.ledger.last_run()).is_complete or (await IamRecords.read(self.store)).items:
            return True
        async for bucket in self.store.registry.scan():
            if bucket.created < started_at:
                return True
        return False

    async def _is_due(self, setup: Setup) -> bool:
        ledger, last = self.ledger, await self.ledger.last_run()
        if last.digest == ledger.digest(setup):
            return not last.is_complete
        if last.file_digest == ledger.digest(setup.file):  # Only the secrets differ.
            if last.withheld or not last.is_complete or await ledger.unseen(setup.key_pairs()):
                return True
            raise OutdatedSetup("it has a secret that was replaced")
        if setup.file.serial < last.serial:
            raise OutdatedSetup(_serials(setup, last.serial))
        if not await ledger.is_new_to_node(self._node, setup):
            raise OutdatedSetup("another file has replaced it, and this node's copy is unchanged")
        return True

    async def _check_serial(self, setup: Setup, plan: Plan) -> None:
        """A truncated copy has the serial of the complete file. Another store's serial would lock out the right one."""
        if not setup.file.serial:
            return
        if setup.file.serial == plan.serial and (left := plan.no_longer_declared()):
            raise OutdatedSetup(f"{left[0]} has left it, but its serial is still {plan.serial}")
        if plan.is_unrelated() and not await self.ledger.has_had(setup.file):
            raise OutdatedSetup("it shares no bucket or identity with the applied file")

    async def compare(self, setup: Setup, *, is_unattended: bool = False) -> Plan:
        """Return the plan, with its problems."""
        last = await self.ledger.last_run()
        plan = Plan(last.owned, last.serial if last.is_complete else 0, is_unattended=is_unattended)
        if is_unattended and not setup.file.serial:
            plan.may_be_truncated = not await self.ledger.has_had(setup.file)
        before = await IamRecords.read(self.store)
        set_aside = await RemovedIdentities.read(self.store)
        takeovers = OverwrittenValues(self.store, plan, last.file_digest)
        await takeovers.read(self.ledger.digest(setup.file))
        if isinstance(setup, SetupForTests):
            plan.is_for_tests = True
            setup = await SetupAdapter(self.store, before, setup, plan.notes).applied()
        identities = IdentityPlanner(self.store, setup, plan, before, set_aside, self.ledger)
        await identities.plan(takeovers)
        await BucketPlanner(
            self.store, setup.file.buckets, plan, identities.after, takeovers
        ).plan()
        if setup.file.serial < plan.serial:
            plan.warnings.append(f"the file may be outdated: {_serials(setup, plan.serial)}.")
        await review_policies(self.store, setup.file, plan)
        return plan

    async def _run(self, setup: Setup, plan: Plan) -> None:
        """Claim everything first, so that the next file also removes what an interrupted run has created."""
        ledger = self.ledger
        run = partial(
            LastRun,
            ledger.digest(setup),
            file_digest=ledger.digest(setup.file),
            serial=setup.file.serial,
            withheld=tuple(plan.withheld),
            kept=len(plan.kept),
        )
        await FeatureGate(self.store.control).require(_feature_of(setup, plan))
        claimed = plan.owned | {
            key: names | plan.owned.get(key, set()) for key, names in plan.declared.items()
        }
        await self._lock.renew()
        await ledger.save(run(claimed))
        if plan.is_unattended:
            await self.remember(setup)
        # A marked file counts as complete, so a file that may be truncated gets no mark.
        for value in (*plan.stored_keys, *([] if plan.kept else [setup.file])):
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


def _serials(setup: Setup, applied: int) -> str:
    return f"its serial is {setup.file.serial or 'missing'}, and the applied file has {applied}"


def _feature_of(setup: Setup, plan: Plan) -> Feature:
    sets_aside = any(step.stage is Stage.SET_ASIDE for step in plan.steps)
    is_new = sets_aside or plan.withheld or plan.kept or setup.file.serial
    return REVERSIBLE_STARTS if is_new else SETUP_FILES


def failure_of(error: ObjstoreError) -> str:
    return ": ".join([*getattr(error, "__notes__", ()), cause_of(error)])
