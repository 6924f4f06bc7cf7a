"""The runner of setup files, which plans a run and makes its writes. Read `SetupRunner.apply` first.

A run has one of two causes. The command `objstore-node apply` applies any valid file, and its changes are final. A server's start
applies a file only if `start_rules.py` allows it, and the next file can undo its changes.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from objstore.cluster.feature_level import FeatureGate
from objstore.model.errors import ObjstoreError, UpgradeIncomplete
from objstore.model.features import REVERSIBLE_STARTS, SETUP_FILES, Feature
from objstore.model.instant import Instant
from objstore.setup import start_rules
from objstore.setup.adaptation_for_tests import SetupAdapter
from objstore.setup.buckets import BucketPlanner
from objstore.setup.file import Setup, SetupForTests
from objstore.setup.iam_records import IamRecords
from objstore.setup.identities import IdentityPlanner
from objstore.setup.ledger import LastRun, Ledger
from objstore.setup.overwritten_values import OverwrittenValues
from objstore.setup.plan import Plan, Stage
from objstore.setup.policy_warnings import review_policies
from objstore.setup.problems import cause_of
from objstore.setup.removed_identities import RemovedIdentities
from objstore.setup.run_lock import RunLock
from objstore.setup.store_services import StoreServices

_OLDER_NODE: Final = "a node runs an older release; `objstore-node cluster status` shows which"


class SetupRunner:
    """Plans and applies setup files on one node.

    An invalid file raises `SetupError` before any change. A failed write raises its own error, which `failure_of` describes.
    """

    def __init__(self, store: StoreServices, node: str) -> None:
        """Create a runner. `node` is the node's peer address, and is empty on a standalone server."""
        self.store = store
        self.ledger = Ledger(store.control, store.directory.sealer)
        self._node = node
        self._lock = RunLock(store.control, node)

    async def apply(self, setup: Setup) -> Plan:
        """Make the store match the file, for the command `objstore-node apply`. Return the plan that was carried out."""
        # The first plan takes no lock, so an invalid file and a store that already matches cause no write.
        plan = await self.plan(setup)
        last_run = await self.ledger.last_run()
        if not plan.steps and self._is_fully_applied(setup, last_run):
            return plan
        async with self._lock.held():
            # Another run may have changed the store while this one waited for the lock.
            plan = await self.plan(setup)
            await self._run(setup, plan)
        return plan

    def _is_fully_applied(self, setup: Setup, last_run: LastRun) -> bool:
        """Return whether the last run applied this file and these secrets completely, and made no exception.

        A server's start makes two kinds of exception: it leaves revoked keys revoked (`withheld`), and it keeps safeguards that
        have left a file which may be truncated (`kept`).
        """
        if last_run.withheld or last_run.kept:
            return False
        return last_run.is_complete and last_run.digest == self.ledger.digest(setup)

    async def apply_at_start(self, setup: Setup) -> Plan | None:
        """Apply the file at a server's start, and return its plan. Return None if the file is already applied.

        Raises `OutdatedSetup` if the start rules reject the file.
        """
        plan = None
        # The first check takes no lock, so an ordinary restart works without etcd.
        if await start_rules.should_apply(self.ledger, self._node, setup):
            async with self._lock.held():
                # Another node may have applied a file while this one waited for the lock.
                if await start_rules.should_apply(self.ledger, self._node, setup):
                    plan = await self.plan(setup, is_at_start=True)
                    await start_rules.check_serial(self.ledger, setup, plan)
                    await self._run(setup, plan)
        await self.save_node_file(setup)
        return plan

    async def save_node_file(self, setup: Setup) -> None:
        """Record that this node's file is the applied one. At the node's next start, any other file then counts as an edit."""
        await self.ledger.save_node_file(self._node, setup.file)

    async def has_content(self, started_at: Instant) -> bool:
        """Return whether the store had anything to serve before this start: an applied file, an IAM record or a bucket."""
        last_run = await self.ledger.last_run()
        if last_run.is_complete:
            return True
        records = await IamRecords.read(self.store)
        if records.items:
            return True
        async for bucket in self.store.registry.scan():
            if bucket.created < started_at:
                return True
        return False

    # --- planning

    async def plan(self, setup: Setup, *, is_at_start: bool = False) -> Plan:
        """Return a plan that can be carried out, without changing the store.

        Raises `SetupError` if the file has problems, and `UpgradeIncomplete` if a node's release is too old for the plan.
        """
        plan = await self.compare(setup, is_at_start=is_at_start)
        plan.problems.raise_if_any()
        feature = _required_feature(setup, plan)
        if not await FeatureGate(self.store.control).is_supported(feature):
            raise UpgradeIncomplete(_OLDER_NODE)
        return plan

    async def compare(self, setup: Setup, *, is_at_start: bool = False) -> Plan:
        """Compare the file with the store, and return the plan. The file's problems are not raised, but listed in the plan."""
        last_run = await self.ledger.last_run()
        plan = Plan(
            previously_owned=last_run.owned,
            applied_serial=last_run.serial if last_run.is_complete else 0,
            is_at_start=is_at_start,
        )
        if is_at_start:
            plan.may_be_truncated = await start_rules.may_be_truncated(self.ledger, setup)

        # Read the present identities, and the copies that earlier starts have set aside.
        before = await IamRecords.read(self.store)
        removed = await RemovedIdentities.read(self.store)
        overwritten = OverwrittenValues(self.store, plan, last_run.file_digest)
        await overwritten.load(self.ledger.digest(setup.file))

        if isinstance(setup, SetupForTests):
            plan.is_for_tests = True
            setup = await SetupAdapter(self.store, before, setup, plan.notes).adapt()

        # Identities come first, because a bucket policy can name a user that the same file creates.
        identity_planner = IdentityPlanner(self.store, setup, plan, before, removed, self.ledger)
        after = await identity_planner.plan(overwritten)
        bucket_planner = BucketPlanner(self.store, setup.file.buckets, plan, after, overwritten)
        await bucket_planner.plan()

        if setup.file.serial < plan.applied_serial:
            serials = start_rules.describe_serials(setup, plan.applied_serial)
            plan.warnings.append(f"the file may be outdated: {serials}.")
        await review_policies(self.store, setup.file, plan)
        return plan

    # --- writing

    async def _run(self, setup: Setup, plan: Plan) -> None:
        """Make the writes of a plan, and record the run in the ledger before and after them. The caller holds the lock."""
        await FeatureGate(self.store.control).require(_required_feature(setup, plan))

        # Until it is complete, the run owns the names of both files. If it is interrupted, the next file can therefore remove
        # what it has created, and also what it has failed to remove.
        started = LastRun(
            digest=self.ledger.digest(setup),
            owned=plan.owned_during_run(),
            is_complete=False,
            file_digest=self.ledger.digest(setup.file),
            serial=setup.file.serial,
            withheld=tuple(plan.withheld_keys),
            kept=len(plan.kept_safeguards),
        )
        await self._lock.renew()
        await self.ledger.save(started)
        if plan.is_at_start:
            await self.save_node_file(setup)

        await self._mark_keys_and_file(setup, plan)
        await self._write_steps(plan)

        await self._lock.renew()
        await self.ledger.save(replace(started, owned=plan.declared, is_complete=True))

    async def _mark_keys_and_file(self, setup: Setup, plan: Plan) -> None:
        """Mark the stored key pairs and the file as known, before a step can remove or replace those keys.

        *Known* means that the store has had them. A later start can then tell a revoked key pair from a new one.
        """
        for pair in plan.stored_keys:
            await self._lock.renew()
            await self.ledger.mark_known(pair)
        # A later start trusts a known file not to be truncated. A file that lacks a safeguard must not gain that trust.
        if not plan.kept_safeguards:
            await self._lock.renew()
            await self.ledger.mark_known(setup.file)

    async def _write_steps(self, plan: Plan) -> None:
        """Run the steps in order, and stop at the first error. The error gets the step's place as a note, for `failure_of`.

        Each key pair that a step makes valid is marked as known: the ledger records that the store has had it. If such a pair is
        missing later, it was revoked, and a server's start does not create it again from the file.
        """
        for step in plan.ordered_steps():
            try:
                await self._lock.renew()
                await step.write()
                for pair in step.active_keys:
                    await self.ledger.mark_known(pair)
            except ObjstoreError as error:
                error.add_note(step.place)
                raise


def _required_feature(setup: Setup, plan: Plan) -> Feature:
    """Return the feature that all nodes must support before this run writes.

    That is `SETUP_FILES`, unless the run stores something that the first release with setup files does not know: copies of
    what a start removes, a record of what a start has left undone, or the file's serial.
    """
    sets_copies_aside = any(step.stage is Stage.SET_ASIDE for step in plan.steps)
    if sets_copies_aside or plan.withheld_keys or plan.kept_safeguards or setup.file.serial:
        return REVERSIBLE_STARTS
    return SETUP_FILES


def failure_of(error: ObjstoreError) -> str:
    """Describe the error of a run as `PLACE: CAUSE`, or only by its cause if it did not come from a step."""
    places = getattr(error, "__notes__", [])
    return ": ".join([*places, cause_of(error)])
