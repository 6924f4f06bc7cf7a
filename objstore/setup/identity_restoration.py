"""Decides which records a run brings back from those that were set aside, which it sets aside, and which it discards."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from typing import Any

from msgspec.structs import replace

from objstore.iam.state.records import Entity, Kind, ServiceAccount
from objstore.model.plural import counted
from objstore.setup.file import Setup
from objstore.setup.iam_records import SECTIONS, IamRecords
from objstore.setup.plan import KeyPair, Plan
from objstore.setup.removed_identities import RemovedIdentities, Section
from objstore.setup.store_services import StoreServices


class RestorationPlanner:
    """`unseen` are the file's key pairs that the store has never had."""

    def __init__(
        self,
        store: StoreServices,
        setup: Setup,
        set_aside: RemovedIdentities,
        unseen: Collection[KeyPair],
    ) -> None:
        self._store, self._setup, self._set_aside = store, setup, set_aside
        self._unseen = dict(unseen)
        """The secret of each new pair, by access key."""

    def declared(self, before: IamRecords) -> dict[tuple[Kind, str], Any]:
        """Return the declared records that come back, and the users that get a key back, by kind and lowercase name."""
        found = {
            (kind, name.lower()): record
            for kind, section in SECTIONS.items()
            for name, record in self._set_aside.items[Section(kind.value)].items()
            if name in getattr(self._setup.file, section)
            and (kind, name.lower()) not in before.items
            and not self._is_namesake(kind, record)
        }
        for name, copy in self._set_aside.items[Section.USER].items():
            user = before.find(Kind.USER, name)
            if (
                user
                and name in self._setup.file.users
                and self._secrets(user) & self._secrets(copy)
            ):
                # An operator has created the missing user again, which gave it another ID.
                found[Kind.USER, name.lower()] = replace(user, entity_id=copy.entity_id)
        for access_key, copy in self._set_aside.items[Section.KEY].items():
            place = Kind.USER, copy.name.lower()
            user = found.get(place) or before.items.get(place)
            if user and user.entity_id == copy.entity_id and self._declares(user, access_key):
                found[place] = replace(user, keys=(*user.keys, *copy.keys))
        return found

    def _is_namesake(self, kind: Kind, copy: Any) -> bool:
        """A declaration that has only new secrets is another person or program, and must not inherit access."""
        if kind not in (Kind.USER, Kind.SERVICE_ACCOUNT):
            return False
        keys = getattr(self._setup.file, SECTIONS[kind])[copy.name].key_pairs(copy.name)
        return bool(keys) and all(self._is_new_to(copy, key.access_key) for key in keys)

    def _is_new_to(self, holder: Entity | ServiceAccount, access_key: str) -> bool:
        return access_key in self._unseen and self._unseen[access_key] not in self._secrets(holder)

    def _secrets(self, holder: Entity | ServiceAccount) -> set[str | None]:
        return {*map(self._store.directory.unsealed, holder.keys)}

    def _declares(self, user: Entity, access_key: str) -> bool:
        declared = self._setup.file.users.get(user.name)
        keys = {key.access_key for key in declared.key_pairs(user.name)} if declared else set()
        return access_key in keys - {key.access_key for key in user.keys}

    def undeclared(self, before: IamRecords, after: IamRecords) -> Iterator[ServiceAccount]:
        """Yield the service accounts that come back with their users, and those whose user gets its earlier ID back."""
        taken = _access_keys(after)
        users = (after.find(Kind.USER, name) for name in self._setup.file.users)
        ids = {user.entity_id for user in users if user}
        for account in [one for one in after.items.values() if isinstance(one, ServiceAccount)]:
            owner = before.by_id.get(account.owner_id)
            user = owner and after.find(Kind.USER, owner.name)
            if user and user.entity_id != account.owner_id:
                yield replace(account, owner_id=user.entity_id)
        for name, account in self._set_aside.items[Section.UNDECLARED].items():
            is_taken = name in taken or self._store.directory.is_key_taken(name)
            is_free = not is_taken and (Kind.SERVICE_ACCOUNT, name.lower()) not in after.items
            if is_free and account.owner_id in ids:
                yield account

    def plan_copies(self, plan: Plan, before: IamRecords, after: IamRecords) -> None:
        """Add the steps that set removed records aside, and those that discard the copies which are no longer needed.

        `before` includes the records that come back, because they can lose a key on the way.
        """
        set_aside, present = self._set_aside, _access_keys(after)
        if plan.is_unattended:
            plan.steps += (set_aside.keep(*one) for one in self._removed(plan, before, after))
        final = []
        for section, name in set_aside.names():
            if section in (Section.POLICY, Section.GROUP, Section.USER):
                is_present = (Kind(section.value), name.lower()) in after.items
            else:
                is_present = name in present
            if is_present or not plan.is_unattended:
                plan.steps.append(set_aside.discard(section, name))
            if not (is_present or plan.is_unattended):
                final.append(name)
        if final:
            plan.notes.append(
                f"A server's start has removed {counted(len(final), 'identity', 'identities')}, such as {min(final)}. "
                "This run makes that final: an earlier file will not bring them back."
            )

    def _removed(
        self, plan: Plan, before: IamRecords, after: IamRecords
    ) -> Iterator[tuple[Section, str, Any]]:
        """A key that moves to another holder is not copied, because the copy would outlive its revocation there."""
        present = _access_keys(after)
        for (kind, lowercase), old in before.items.items():
            new = after.items.get((kind, lowercase))
            if kind is Kind.USER:
                gone = tuple(key for key in old.keys if key.access_key not in present)
                if new is None:
                    yield Section.USER, old.name, replace(old, keys=gone)
                elif gone and not self._has_new_secret(old, new):
                    yield from ((Section.KEY, k.access_key, replace(old, keys=(k,))) for k in gone)
            elif new is None and kind is not Kind.SERVICE_ACCOUNT:
                yield Section(kind.value), old.name, old
            elif new is None and old.name not in present:
                was_declared = old.name in plan.owned.get(SECTIONS[kind], ())
                yield Section.SERVICE_ACCOUNT if was_declared else Section.UNDECLARED, old.name, old

    def _has_new_secret(self, old: Entity, new: Entity) -> bool:
        """A key that gives way to a new secret was rotated on purpose. No truncation can do that."""
        return any(self._is_new_to(old, key.access_key) for key in new.keys)


def _access_keys(records: IamRecords) -> set[str]:
    holders = (one for one in records.items.values() if isinstance(one, Entity | ServiceAccount))
    return {key.access_key for holder in holders for key in holder.keys}
