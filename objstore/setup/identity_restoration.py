"""The rules for the copies of removed identities (`removed_identities.py`): which ones a run restores, saves and discards.

`before` and `after` are the IAM records before the run, and as planned for its end.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Any, NamedTuple

from msgspec.structs import replace

from objstore.iam.state.records import Entity, Kind, ServiceAccount
from objstore.model.plural import counted
from objstore.setup.file import Setup
from objstore.setup.iam_records import KEY_HOLDERS, SECTIONS, IamRecords, RecordKey, declarations_of
from objstore.setup.plan import KeyPair, Plan
from objstore.setup.removed_identities import CopyKind, RemovedIdentities
from objstore.setup.store_services import StoreServices


class _Copy(NamedTuple):
    """A copy that a run saves."""

    kind: CopyKind
    name: str
    record: Any


class RestorationPlanner:
    """Decides for one run which removed identities return, and which copies are saved and discarded."""

    def __init__(
        self,
        store: StoreServices,
        setup: Setup,
        removed: RemovedIdentities,
        unknown_pairs: Collection[KeyPair],
    ) -> None:
        """Prepare for one run. `unknown_pairs` are the file's key pairs that the store has never had."""
        self._directory = store.directory
        self._file = setup.file
        self._removed = removed
        self._unknown_secrets = dict(unknown_pairs)
        """The secret of each unknown key pair, by access key."""

    # --- restoring what the file declares

    def restored_records(self, before: IamRecords) -> dict[RecordKey, Any]:
        """Return the declared records that come back from a copy, and the users that get their earlier ID or a key back.

        The file's declaration is applied on top of such a record, in place of the stored or a blank one.
        """
        restored = self._records_declared_again(before)
        restored |= self._users_with_earlier_id(before)
        for access_key, copy in self._removed.copies[CopyKind.KEY].items():
            record_key = (Kind.USER, copy.name.lower())
            user = restored.get(record_key) or before.items.get(record_key)
            if user is None or user.entity_id != copy.entity_id:
                continue  # The user that had this key no longer exists.
            if self._declares_missing_key(user, access_key):
                restored[record_key] = replace(user, keys=user.keys + copy.keys)
        return restored

    def _records_declared_again(self, before: IamRecords) -> dict[RecordKey, Any]:
        """Return the copies of the removed records that the file declares again, and that are still missing from the store.

        A declaration whose secrets are all new describes a different holder of the same name. It does not get the old copy.
        """
        records = {}
        for kind in SECTIONS:
            declarations = declarations_of(self._file, kind)
            for name, copy in self._removed.copies[CopyKind(kind.value)].items():
                record_key = (kind, name.lower())
                if name not in declarations or record_key in before.items:
                    continue
                if not self._declares_different_holder(kind, copy):
                    records[record_key] = copy
        return records

    def _users_with_earlier_id(self, before: IamRecords) -> dict[RecordKey, Any]:
        """Return the declared users that an operator has created again after their removal, each with its earlier ID.

        Creating a user gives it a new ID, which bucket policies do not refer to. A shared secret shows that it is the same user.
        """
        users = {}
        for name, copy in self._removed.copies[CopyKind.USER].items():
            user = before.find(Kind.USER, name)
            if user is None or name not in self._file.users:
                continue
            if self._secrets_of(user) & self._secrets_of(copy):
                users[Kind.USER, name.lower()] = replace(user, entity_id=copy.entity_id)
        return users

    def _declares_different_holder(self, kind: Kind, copy: Any) -> bool:
        """Return whether the file uses the name of a removed user or service account for another person or program.

        That is assumed if the declaration has keys, and all their secrets are new. It must then not inherit the copy's access.
        """
        if kind not in KEY_HOLDERS:
            return False
        declaration = declarations_of(self._file, kind)[copy.name]
        keys = declaration.key_pairs(copy.name)
        if not keys:
            return False
        return all(self._has_new_secret(key.access_key, copy) for key in keys)

    def _has_new_secret(self, access_key: str, holder: Entity | ServiceAccount) -> bool:
        """Return whether the file's key pair for this access key is new to the store, and its secret is none of the holder's."""
        if access_key not in self._unknown_secrets:
            return False
        return self._unknown_secrets[access_key] not in self._secrets_of(holder)

    def _secrets_of(self, holder: Entity | ServiceAccount) -> set[str | None]:
        """Return the decrypted secrets of the holder's keys. None stands for a secret that cannot be decrypted."""
        return {self._directory.unsealed(key) for key in holder.keys}

    def _declares_missing_key(self, user: Entity, access_key: str) -> bool:
        """Return whether the file declares this access key for the user, while the user's record lacks it."""
        declaration = self._file.users.get(user.name)
        if declaration is None:
            return False
        declared_keys = {key.access_key for key in declaration.key_pairs(user.name)}
        present_keys = {key.access_key for key in user.keys}
        return access_key in declared_keys and access_key not in present_keys

    # --- restoring what the file does not declare

    def reassigned_service_accounts(
        self, before: IamRecords, after: IamRecords
    ) -> list[ServiceAccount]:
        """Return the service accounts whose user gets its earlier ID back in this run, changed to refer to that ID."""
        accounts = []
        for account in after.service_accounts():
            old_user = before.by_id.get(account.owner_id)
            if old_user is None:
                continue
            new_user = after.find(Kind.USER, old_user.name)
            if new_user and new_user.entity_id != account.owner_id:
                accounts.append(replace(account, owner_id=new_user.entity_id))
        return accounts

    def restored_service_accounts(self, after: IamRecords) -> list[ServiceAccount]:
        """Return the undeclared service accounts that were removed with a user whom the file declares again.

        One whose access key has been given to another identity meanwhile does not come back.
        """
        declared_user_ids = after.user_ids(self._file.users)
        planned_keys = after.access_keys()
        accounts = []
        for access_key, copy in self._removed.copies[CopyKind.UNDECLARED_SERVICE_ACCOUNT].items():
            is_key_taken = access_key in planned_keys or self._directory.is_key_taken(access_key)
            is_name_taken = (Kind.SERVICE_ACCOUNT, access_key.lower()) in after.items
            if copy.owner_id in declared_user_ids and not is_key_taken and not is_name_taken:
                accounts.append(copy)
        return accounts

    # --- saving and discarding copies

    def plan_copies(self, plan: Plan, before: IamRecords, after: IamRecords) -> None:
        """Add the steps that save copies of what a start removes, and those that discard the copies which are no longer needed.

        `before` must include the restored records, because they can lose a key in the same run.
        """
        if plan.is_at_start:
            for copy in self._copies_to_save(plan, before, after):
                plan.steps.append(self._removed.step_to_save(copy.kind, copy.name, copy.record))
        self._plan_discards(plan, after)

    def _copies_to_save(self, plan: Plan, before: IamRecords, after: IamRecords) -> Iterator[_Copy]:
        """Yield a copy of each record and each user's key that the run removes, so that a later file can restore them.

        A key that moves to another holder is not copied, because the copy would outlive its revocation there.
        """
        planned_keys = after.access_keys()
        for (kind, lowercase_name), old in before.items.items():
            new = after.items.get((kind, lowercase_name))
            if kind is Kind.USER:
                yield from self._copies_of_user(old, new, planned_keys)
            elif new is not None:
                continue
            elif kind is not Kind.SERVICE_ACCOUNT:
                yield _Copy(CopyKind(kind.value), old.name, old)
            elif old.name in planned_keys:
                continue  # The service account's key has moved to a user.
            elif old.name in plan.owned.get(SECTIONS[kind], ()):
                yield _Copy(CopyKind.SERVICE_ACCOUNT, old.name, old)
            else:
                yield _Copy(CopyKind.UNDECLARED_SERVICE_ACCOUNT, old.name, old)

    def _copies_of_user(
        self, old: Entity, new: Entity | None, planned_keys: set[str]
    ) -> list[_Copy]:
        """Return a copy of the user if the run removes it (`new` is None), and otherwise a copy of each key that it loses.

        `planned_keys` are the access keys that any identity has after the run. They do not count as lost.
        """
        lost_keys = tuple(key for key in old.keys if key.access_key not in planned_keys)
        if new is None:
            return [_Copy(CopyKind.USER, old.name, replace(old, keys=lost_keys))]
        if not lost_keys:
            return []
        # A key that gives way to a new secret was rotated on purpose, and must not return. No truncation can add a secret.
        if any(self._has_new_secret(key.access_key, old) for key in new.keys):
            return []
        return [_Copy(CopyKind.KEY, key.access_key, replace(old, keys=(key,))) for key in lost_keys]

    def _plan_discards(self, plan: Plan, after: IamRecords) -> None:
        """Add a step to discard each copy whose identity or key exists after the run.

        A run of `objstore-node apply` discards the other copies too, and gets a note that their removal becomes final.
        """
        planned_keys = after.access_keys()
        finally_removed = []
        for kind, copies in self._removed.copies.items():
            for name in copies:
                if kind in (CopyKind.POLICY, CopyKind.GROUP, CopyKind.USER):
                    exists_again = (kind.record_kind, name.lower()) in after.items
                else:  # The other copies are named by an access key.
                    exists_again = name in planned_keys
                if exists_again:
                    plan.steps.append(self._removed.step_to_discard(kind, name))
                elif not plan.is_at_start:
                    plan.steps.append(self._removed.step_to_discard(kind, name))
                    finally_removed.append(name)
        if finally_removed:
            count = counted(len(finally_removed), "identity", "identities")
            plan.notes.append(
                f"A server's start has removed {count}, such as {min(finally_removed)}. "
                "This run makes that final: an earlier file will not bring them back."
            )
