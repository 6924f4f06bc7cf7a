"""The planner for identities: policies, groups, users and service accounts. Read `IdentityPlanner.plan` first.

The planner builds the IAM records as they must be after the run, and compares them with the present ones. A declaration defines
the whole record, so a run also undoes manual changes to a declared identity.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any, Literal

from msgspec.structs import replace

from objstore.iam.errors import ConcurrentModification
from objstore.iam.reconciliation import Reconciled, reconcile
from objstore.iam.state.record_store import CODECS
from objstore.iam.state.records import Entity, Kind, ServiceAccount, item_key
from objstore.setup.file import Setup
from objstore.setup.iam_records import (
    KEY_HOLDERS,
    SECTIONS,
    IamRecords,
    RecordKey,
    declarations_of,
    key_pair_of,
    key_states_of,
)
from objstore.setup.identity_builder import IdentityBuilder, KeyHistory
from objstore.setup.identity_restoration import RestorationPlanner
from objstore.setup.ledger import Ledger
from objstore.setup.narrowing import Narrowing
from objstore.setup.overwritten_values import OverwrittenValues
from objstore.setup.plan import (
    KeyPair,
    Plan,
    SetupChange,
    SetupDifference,
    Stage,
    Step,
    differences,
)
from objstore.setup.problems import Conflict
from objstore.setup.removed_identities import RemovedIdentities
from objstore.setup.store_services import StoreServices


class IdentityPlanner:
    """Adds the changes and steps for the identities of one file to a plan."""

    def __init__(
        self,
        store: StoreServices,
        setup: Setup,
        plan: Plan,
        before: IamRecords,
        removed: RemovedIdentities,
        ledger: Ledger,
    ) -> None:
        self._store = store
        self._directory = store.directory
        self._account = store.root.identity.canonical_id
        self._setup = setup
        self._plan = plan
        self._removed = removed
        self._ledger = ledger
        self._before = before
        """The records that the store has before the run."""
        self._after = IamRecords(store, dict(before.items))
        """The records that it must have after the run. They start as a copy of the present ones."""
        self._declared = {kind: declarations_of(setup.file, kind) for kind in SECTIONS}
        """The file's declarations, by kind and name."""
        self._manual_again: set[tuple[Kind, str]] = set()
        """The kinds and names of the identities that get back the form which an operator had given them by hand."""

    async def plan(self, overwritten: OverwrittenValues) -> IamRecords:
        """Plan the changes to all identities, and return the IAM records as they will be after the run."""
        for kind, declarations in self._declared.items():
            self._plan.declared[SECTIONS[kind]] = set(declarations)

        # 1. Save the manual identities that this file overwrites, and restore those that the previous file has overwritten.
        self._plan_copies_of_manual_records(overwritten)
        self._restore_manual_records(overwritten)

        # 2. List the identities that the file declares or removes, and take the removed ones out of the planned records.
        entries = list(reconcile(self._declared, self._owned_names, KEY_HOLDERS))
        for kind, name, is_wanted in entries:
            old = self._before.find(kind, name)
            self._plan.stored_keys |= key_states_of(self._directory, old)
            if old is not None and not is_wanted:
                del self._after.items[kind, name.lower()]

        # 3. Find the declared identities that an earlier start has removed, and the declared keys that were revoked.
        unstored_pairs = set(self._setup.key_pairs()) - self._plan.stored_keys.keys()
        unknown_pairs = await self._ledger.unknown_pairs(unstored_pairs)
        restoration = RestorationPlanner(self._store, self._setup, self._removed, unknown_pairs)
        restored = restoration.restored_records(self._before)
        key_history = await self._key_history(unknown_pairs, restored)

        # 4. Build the declared records, and then the undeclared service accounts that follow a restored user.
        await self._build_records(entries, restored, key_history)
        accounts = restoration.reassigned_service_accounts(self._before, self._after)
        accounts += restoration.restored_service_accounts(self._after)
        for account in accounts:
            self._after.items[Kind.SERVICE_ACCOUNT, account.name.lower()] = account

        # 5. Compare each affected record with the stored one, and plan its writes.
        affected = [(entry.kind, entry.name) for entry in entries]
        affected += [(Kind.SERVICE_ACCOUNT, account.name) for account in accounts]
        affected += sorted(self._manual_again, key=str)
        all_records = IamRecords(self._store, self._before.items | self._after.items)
        for kind, name in affected:
            self._plan_change(kind, name, all_records)
            await asyncio.sleep(0)  # A large file must not block requests.

        # 6. Save copies of what a start removes, and discard the copies that are no longer needed.
        before_with_restored = IamRecords(self._store, self._before.items | restored)
        restoration.plan_copies(self._plan, before_with_restored, self._after)
        return self._after

    # --- identities that an operator has made by hand

    def _plan_copies_of_manual_records(self, overwritten: OverwrittenValues) -> None:
        """Plan a copy of each existing record that this file declares and the previous file did not, before it is overwritten."""
        for kind, section in SECTIONS.items():
            newly_declared = self._declared[kind].keys() - self._plan.owned.get(section, set())
            for name in newly_declared:
                record = self._before.find(kind, name)
                if record is not None:
                    overwritten.plan_copy(f"{section}.{name}", manual=CODECS[kind].encode(record))

    def _restore_manual_records(self, overwritten: OverwrittenValues) -> None:
        """Give each identity that has left the file its earlier, manual form instead of removing it, if there is a copy."""
        for kind, section in SECTIONS.items():
            dropped_names = self._plan.owned.get(section, set()) - self._declared[kind].keys()
            for name in sorted(dropped_names):
                copy = overwritten.to_restore.get(f"{section}.{name}")
                present = self._before.find(kind, name)
                if copy is None or present is None:
                    continue
                record = self._restorable_form(kind, CODECS[kind].decode(copy.manual), present)
                if record is None:
                    continue
                self._after.items[kind, name.lower()] = record
                self._manual_again.add((kind, name))
                self._plan.notes.append(
                    f"The {kind.value} {name} existed before a file declared it. It stays, with its earlier permissions."
                )

    def _restorable_form(self, kind: Kind, manual: Any, present: Any) -> Any:
        """Return the saved `manual` record as it may replace the `present` one, or None if it must not be restored.

        `manual` is the identity as an operator had made it, before a setup file overwrote it. It gets only the keys that both
        records have, in their present state, so a key that was revoked meanwhile stays revoked.
        """
        if manual.created != present.created:
            return None  # The identity was removed, and this is another one of the same name.
        if kind not in KEY_HOLDERS:
            return manual
        manual_pairs = key_states_of(self._directory, manual)
        keys = [key for key in present.keys if key_pair_of(self._directory, key) in manual_pairs]
        if kind is Kind.SERVICE_ACCOUNT and not keys:
            return None  # A service account cannot exist without its key.
        return replace(manual, keys=tuple(keys))

    # --- the planned records

    def _owned_names(self, kind: Kind) -> set[str]:
        """Return the names of the records of one kind that the run removes unless the file declares them.

        These are the ones that earlier files declared. A removed user also takes its undeclared service accounts with it.
        """
        names = set(self._plan.owned.get(SECTIONS[kind], ()))
        names -= {name for manual_kind, name in self._manual_again if manual_kind is kind}
        if kind is Kind.SERVICE_ACCOUNT:
            removed_users = self._owned_names(Kind.USER) - self._declared[Kind.USER].keys()
            removed_user_ids = self._before.user_ids(removed_users)
            for account in self._before.service_accounts():
                if account.owner_id in removed_user_ids:
                    names.add(account.name)
        return names

    async def _key_history(
        self, unknown_pairs: set[KeyPair], restored: dict[RecordKey, Any]
    ) -> KeyHistory:
        """Collect what the builder must know about earlier keys, so that a start does not restore a revoked one.

        A key pair is unrevoked if it is active in the store, was active when a start removed it, or is unknown to the store.
        """
        # Each source overrides those before it.
        is_active_by_pair = dict.fromkeys(unknown_pairs, True)
        for record in restored.values():
            is_active_by_pair |= key_states_of(self._directory, record)
        is_active_by_pair |= self._plan.stored_keys
        return KeyHistory(
            reassignable_keys={access_key for access_key, _ in self._plan.stored_keys},
            unrevoked_pairs={pair for pair, is_active in is_active_by_pair.items() if is_active},
            is_known_file=await self._ledger.is_known(self._setup.file),
        )

    async def _build_records(
        self,
        entries: list[Reconciled[Kind]],
        restored: dict[RecordKey, Any],
        key_history: KeyHistory,
    ) -> None:
        """Put each declared record into the planned ones, and check that each removed one is unused. Errors become problems."""
        builder = IdentityBuilder(
            self._store, self._setup, self._plan, self._before, self._after, key_history
        )
        for kind, name, is_wanted in entries:
            with self._plan.problems.at(f"{SECTIONS[kind]}.{name}"):
                if is_wanted:
                    builder.build(kind, name, restored.get((kind, name.lower())))
                else:
                    self._require_unused(kind, name)
            await asyncio.sleep(0)  # A large file must not block requests.

    def _require_unused(self, kind: Kind, name: str) -> None:
        """Raise `Conflict` if a group or policy that the run removes would still be used by another identity afterwards."""
        record = self._before.find(kind, name)
        if kind in KEY_HOLDERS or record is None:
            return
        # Other records refer to a group by its ID, and to a policy by its ARN.
        reference = record.entity_id if kind is Kind.GROUP else self._before.policy_arn(name)
        holders = [
            entity.name
            for entity in self._after.by_id.values()
            if reference in (*entity.groups, *entity.attached, entity.boundary)
        ]
        if reference in self._directory.ldap.attached(self._account):
            holders.append("an LDAP user or group")
        if holders:
            raise Conflict(
                f"it has left the file, but {holders[0]} still has it: detach it, or declare it again"
            )

    # --- differences and writes

    def _plan_change(self, kind: Kind, name: str, all_records: IamRecords) -> None:
        """Add a change and its steps to the plan if the planned record with this name differs from the stored one.

        `all_records` has both the stored and the planned records, so that it can show the name for any ID in either.
        """
        old = self._before.find(kind, name)
        new = self._after.find(kind, name)
        if old is None and new is None:
            return
        found = self._differences(kind, old, new, all_records)
        action: Literal["create", "update", "remove"]
        if old is None:
            action = "create"
        elif new is None:
            action = "remove"
        elif found:
            action = "update"
        else:
            return
        change = SetupChange(action, section=SECTIONS[kind], name=name, differences=found)
        self._plan.changes.append(change)
        self._add_steps(kind, name, old, new)

    def _differences(
        self, kind: Kind, old: Any, new: Any, all_records: IamRecords
    ) -> list[SetupDifference]:
        """Return how two forms of a record differ in the file's notation, without revealing a secret. Either may be None."""
        found = differences(all_records.show(kind, old), all_records.show(kind, new))
        # The notation has neither secrets nor IDs, so they are compared separately.
        if self._has_changed_secret(old, new):
            found.append(SetupDifference("secret_key", old="(hidden)", new="(hidden, different)"))
        if old and new and not found and _id_of(old) != _id_of(new):
            found.append(SetupDifference("user ID", old=_id_of(old), new=_id_of(new)))
        return found

    def _has_changed_secret(self, old: Any, new: Any) -> bool:
        """Return whether an access key that both forms of a record have gets another secret."""
        old_pairs = key_states_of(self._directory, old).keys()
        old_secrets = dict(old_pairs)
        for access_key, new_secret in key_states_of(self._directory, new):
            if access_key in old_secrets and old_secrets[access_key] != new_secret:
                return True
        return False

    def _add_steps(self, kind: Kind, name: str, old: Any, new: Any) -> None:
        """Add the steps that turn the stored record `old` into `new`. None stands for a record that does not exist.

        An update takes two writes: first the narrowed form, which allows only what both forms do, and later the new form.
        """
        place = f"{SECTIONS[kind]}.{name}"
        expected_forms = [old]
        if old is not None and new is not None:
            narrowed = Narrowing(self._directory, self._before, self._after).between(old, new)
            expected_forms.append(narrowed)
            narrow = partial(self._write, kind, name, narrowed, expected_forms)
            self._plan.steps.append(Step(Stage.NARROW, place, narrow))

        if new is not None:
            stage = Stage.GRANT
        elif kind in KEY_HOLDERS:
            stage = Stage.REVOKE
        else:
            stage = Stage.FINISH  # A group or policy may deny something, so it is removed late.
        key_states = key_states_of(self._directory, new)
        active_keys = frozenset(pair for pair, is_active in key_states.items() if is_active)
        write = partial(self._write, kind, name, new, expected_forms)
        self._plan.steps.append(Step(stage, place, write, active_keys))

    async def _write(self, kind: Kind, name: str, record: Any, expected_forms: list[Any]) -> None:
        """Store a record, or remove the stored one if `record` is None.

        Raises `ConcurrentModification` unless the stored record is one of `expected_forms`, in which None stands for no record.
        """
        item = await self._store.control.get(item_key(self._account, kind, name))
        stored = CODECS[kind].decode(item.value) if item else None
        if stored not in expected_forms:
            raise ConcurrentModification("Another request has changed it meanwhile.")
        revision = item.revision if item else 0  # 0 requires that the record does not exist.
        if record is None:
            # A final removal would also delete the copy that a start has just saved.
            await self._directory.remove(self._account, kind, name, revision, is_final=False)
        else:
            await self._directory.save(self._account, kind, record, revision)


def _id_of(record: object) -> str:
    """Return the ID of a user or group, or of the user of a service account. For a policy, return an empty string."""
    if isinstance(record, ServiceAccount):
        return record.owner_id
    if isinstance(record, Entity):
        return record.entity_id
    return ""
