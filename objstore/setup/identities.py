"""The planner for policies, groups, users and service accounts. A declaration defines the whole record."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from objstore.iam.call import IamCall
from objstore.iam.entities.attachments import check_inline_size
from objstore.iam.entities.managed_policies import VERSIONS_MAX, managed_policy_text
from objstore.iam.entities.users import check_access_key, new_id, with_secret, with_status
from objstore.iam.errors import ConcurrentModification
from objstore.iam.parameters import Parameters
from objstore.iam.reconciliation import reconcile
from objstore.iam.state.record_store import CODECS
from objstore.iam.state.records import (
    AccessKey,
    Entity,
    Kind,
    ManagedPolicy,
    PolicyVersion,
    ServiceAccount,
    item_key,
)
from objstore.model.instant import MS_PER_SECOND, Instant
from objstore.model.objects import Tags
from objstore.setup import schema
from objstore.setup.file import Setup
from objstore.setup.iam_records import DENY_ALL, SECTIONS, IamRecords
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
from objstore.setup.quantities import compact, parse_limit
from objstore.setup.removed_identities import RemovedIdentities
from objstore.setup.store_services import StoreServices

_KEY_HOLDERS: Final = (Kind.USER, Kind.SERVICE_ACCOUNT)
_SAFEGUARDS: Final = {
    Kind.USER: {"permissions_boundary": "boundary"},
    Kind.SERVICE_ACCOUNT: {"policy": "policy"},
}
"""The members of a declaration that only restrict access, and their fields in the record."""
_YEARS: Final = range(1971, 9999)


class IdentityPlanner:
    """Builds the records that a file declares in `after`, and compares them with those in `before`."""

    def __init__(
        self,
        store: StoreServices,
        setup: Setup,
        plan: Plan,
        before: IamRecords,
        set_aside: RemovedIdentities,
        ledger: Ledger,
    ) -> None:
        self._store, self._setup, self._plan, self._before = store, setup, plan, before
        self._set_aside, self._ledger = set_aside, ledger
        self._directory, self._now = store.directory, store.directory.now()
        self._account = store.root.identity.canonical_id
        self._wanted = {kind: getattr(setup.file, section) for kind, section in SECTIONS.items()}
        self._free_keys: set[str] = set()
        """The access keys in the store that the file may assign."""
        self._assigned_keys: set[str] = set()
        self._returning: dict[tuple[Kind, str], Any] = {}
        """The declared records that were set aside, or that get a key back."""
        self._grantable: set[KeyPair] = set()
        """The key pairs that were not revoked: those that are active, were set aside while active, or are new."""
        self._is_known_file = False
        self._handed_back: set[tuple[Kind, str]] = set()
        self.after = IamRecords(store, dict(before.items))

    async def plan(self, takeovers: OverwrittenValues) -> None:
        plan, before, after = self._plan, self._before, self.after
        plan.declared |= {SECTIONS[kind]: set(names) for kind, names in self._wanted.items()}
        self._note_takeovers(takeovers)
        self._handed_back = set(self._hand_back(takeovers))
        entities = list(reconcile(self._wanted, self._owned, _KEY_HOLDERS))
        for kind, name, is_wanted in entities:
            plan.stored_keys |= self._pairs(old := before.find(kind, name))
            if old and not is_wanted:
                del after.items[kind, name.lower()]
        self._free_keys = {access_key for access_key, _ in plan.stored_keys}
        returns = await self._recall()
        for kind, name, is_wanted in entities:
            with plan.problems.at(f"{SECTIONS[kind]}.{name}"):
                (self._declare if is_wanted else self._require_unused)(kind, name)
            await asyncio.sleep(0)
        for account in returns.undeclared(before, after):
            after.items[Kind.SERVICE_ACCOUNT, account.name.lower()] = account
            entities.append((Kind.SERVICE_ACCOUNT, account.name, True))
        names = IamRecords(self._store, before.items | after.items)
        entities += ((kind, name, True) for kind, name in sorted(self._handed_back, key=str))
        for kind, name, _ in entities:
            self._compare(kind, name, names)
            await asyncio.sleep(0)
        returns.plan_copies(plan, IamRecords(self._store, before.items | self._returning), after)

    def _note_takeovers(self, takeovers: OverwrittenValues) -> None:
        for kind, section in SECTIONS.items():
            for name in self._wanted[kind].keys() - self._plan.owned.get(section, set()):
                if record := self._before.find(kind, name):
                    takeovers.add(f"{section}.{name}", CODECS[kind].encode(record))

    def _hand_back(self, takeovers: OverwrittenValues) -> Iterator[tuple[Kind, str]]:
        """Give the records that the previous file has taken over their manual form. Keys that were revoked since stay so."""
        for kind, section in SECTIONS.items():
            owned = self._plan.owned.get(section, set())
            for name in sorted(owned - self._wanted[kind].keys()):
                takeover = takeovers.ending.get(f"{section}.{name}")
                if not (takeover and (present := self._before.find(kind, name))):
                    continue
                record = CODECS[kind].decode(takeover.manual)
                if kind in _KEY_HOLDERS:
                    pairs = self._pairs(record)
                    keys = tuple(key for key in present.keys if self._pair(key) in pairs)
                    record = replace(record, keys=keys)
                if record.created == present.created and (kind is not Kind.SERVICE_ACCOUNT or keys):
                    self.after.items[kind, name.lower()] = record
                    self._plan.notes.append(
                        f"The {kind.value} {name} existed before a file declared it. It stays, with its earlier permissions."
                    )
                    yield kind, name

    async def _recall(self) -> RestorationPlanner:
        """Find out what earlier runs have set aside, and which of the declared keys were revoked."""
        stored = self._plan.stored_keys
        unseen = await self._ledger.unseen({*self._setup.key_pairs()} - stored.keys())
        returns = RestorationPlanner(self._store, self._setup, self._set_aside, unseen)
        self._returning = returns.declared(self._before)
        pairs = dict.fromkeys(unseen, True)
        for record in self._returning.values():
            pairs |= self._pairs(record)
        self._grantable = {pair for pair, is_active in (pairs | stored).items() if is_active}
        self._is_known_file = await self._ledger.has_had(self._setup.file)
        return returns

    def _owned(self, kind: Kind) -> set[str]:
        """A removed user takes all its service accounts with it."""
        owned = self._plan.owned.get(SECTIONS[kind], set())
        owned = owned - {name for of, name in self._handed_back if of is kind}
        if kind is not Kind.SERVICE_ACCOUNT:
            return owned
        users = (
            self._before.find(Kind.USER, name)
            for name in self._owned(Kind.USER) - {*self._wanted[Kind.USER]}
        )
        ids = {user.entity_id for user in users if user}
        return owned | {
            one.name
            for (of, _), one in self._before.items.items()
            if of is kind and one.owner_id in ids
        }

    def _require_unused(self, kind: Kind, name: str) -> None:
        if kind in _KEY_HOLDERS or (record := self._before.find(kind, name)) is None:
            return
        reference = record.entity_id if kind is Kind.GROUP else self._before.arn(name)
        entities = self.after.by_id.values()
        holders = [
            one.name for one in entities if reference in (*one.groups, *one.attached, one.boundary)
        ]
        if reference in self._directory.ldap.attached(self._account):
            holders.append("an LDAP user or group")
        if holders:
            raise Conflict(
                f"it has left the file, but {holders[0]} still has it: detach it, or declare it again"
            )

    # --- declared records

    def _declare(self, kind: Kind, name: str) -> None:
        key = kind, name.lower()
        old = self.after.items.get(key) or self._before.items.get(key)
        if old and old.name != name:
            self.after.items.setdefault(key, replace(old, name=name))
            error = ValueError if old.name in self._wanted[kind] else Conflict
            raise error(f"its name differs from {old.name} only in case")
        old = self._returning.get(key, old)
        declared = self._wanted[kind][name]
        if kind is Kind.SERVICE_ACCOUNT:
            if (account := self._service_account(name, old, declared)).keys:
                self.after.items[key] = self._with_safeguards(kind, old, account)
            return
        # If the declaration is invalid, the blank record prevents further errors where it is used.
        self.after.items[key] = old = old or self._blank(kind, name)
        build: Any = {Kind.POLICY: self._policy, Kind.GROUP: self._group, Kind.USER: self._user}
        self.after.items[key] = self._with_safeguards(kind, old, build[kind](old, declared))

    def _with_safeguards(self, kind: Kind, old: Any, new: Any) -> Any:
        """Without these members, the rest of a truncated declaration gives more access than the whole."""
        if old is None or not self._plan.may_be_truncated:
            return new
        for member, name in _SAFEGUARDS.get(kind, {}).items():
            if getattr(old, name) and not getattr(new, name):
                self._plan.keep(f"{SECTIONS[kind]}.{old.name}.{member}")
                new = replace(new, **{name: getattr(old, name)})
        return new

    def _blank(self, kind: Kind, name: str) -> Entity | ManagedPolicy:
        parameter = f"{kind.value.capitalize()}Name"
        Parameters({parameter: name}).new_name(parameter)
        if kind is Kind.POLICY:
            version = PolicyVersion(0, DENY_ALL, self._now)
            return ManagedPolicy(name, new_id("ANPA"), self._now, (version,), default=0, newest=0)
        return Entity(name, new_id("AIDA" if kind is Kind.USER else "AGPA"), self._now)

    def _policy(self, old: ManagedPolicy, document: object) -> ManagedPolicy:
        new = PolicyVersion(old.newest + 1, self._text(document), self._now)
        versions = (*(one for one in old.versions if one.number), new)[-VERSIONS_MAX:]
        return replace(old, versions=versions, default=new.number, newest=new.number)

    def _group(self, old: Entity, group: schema.Group) -> Entity:
        return replace(self._with_policies(Kind.GROUP, old, group), is_disabled=not group.enabled)

    def _user(self, old: Entity, user: schema.User) -> Entity:
        keys = self._keys(old.name, old.keys, user)
        lost = {key.access_key for key in old.keys} - {key.access_key for key in keys}
        is_present = self._before.find(Kind.USER, old.name)
        if lost and is_present and old.name not in self._plan.owned.get("users", ()):
            raise Conflict(
                f"the user exists with the key {min(lost)}: name it in access_key or second_key, or remove the key first"
            )
        return replace(
            self._with_policies(Kind.USER, old, user),
            keys=keys,
            groups=tuple(
                self.after.require(Kind.GROUP, name).entity_id for name in sorted({*user.groups})
            ),
            boundary=user.permissions_boundary and self.after.arn(user.permissions_boundary),
            tags=_tags(user.tags),
            rate_limit=parse_limit(user.limit or schema.Limit()),
        )

    def _with_policies(
        self, kind: Kind, old: Entity, declared: schema.User | schema.Group
    ) -> Entity:
        inline = {
            name: self._text(one, PolicyName=name) for name, one in declared.inline_policies.items()
        }
        check_inline_size(kind, old.name, inline.values())
        attached = tuple(sorted({*map(self.after.arn, declared.policies)}))
        path = Parameters({"Path": declared.path}).path()
        return replace(old, inline=tuple(inline.items()), attached=attached, path=path)

    def _service_account(
        self, name: str, old: ServiceAccount | None, declared: schema.ServiceAccount
    ) -> ServiceAccount:
        owner, expires = (self._store.root.identity.name, ""), declared.expires
        if declared.user != schema.ROOT_USER:
            user = self.after.require(Kind.USER, declared.user)
            owner = user.name, user.entity_id
            if not user.keys:
                self._plan.notes.append(
                    f"The service account {name} does not work, because its user has no access key."
                )
        if expires and expires.year not in _YEARS:
            raise ValueError("expires must be after 1970 and before 9999")
        if expires and expires.timestamp() * MS_PER_SECOND <= self._now:
            self._plan.warnings.append(
                f"service_accounts.{name}: it expired on {expires:%Y-%m-%d}."
            )
        return ServiceAccount(
            name,
            old.created if old else self._now,
            *owner,
            keys=self._keys(name, old.keys if old else (), declared),
            policy="" if declared.policy is None else self._text(declared.policy),
            expires=Instant(int(expires.timestamp()) * MS_PER_SECOND) if expires else None,
            label=declared.name,
            description=declared.description,
        )

    def _keys(
        self, name: str, old: tuple[AccessKey, ...], holder: schema.User | schema.ServiceAccount
    ) -> tuple[AccessKey, ...]:
        directory, stored = self._directory, {key.access_key: key for key in old}
        keys: list[AccessKey] = []
        for declared in holder.key_pairs(name):
            check_access_key(access_key := declared.access_key)
            if access_key in self._assigned_keys:
                raise ValueError(f"the access key {access_key} is already in use")
            if directory.is_key_taken(access_key) and access_key not in self._free_keys:
                raise Conflict(f"the access key {access_key} is already in use")
            self._assigned_keys.add(access_key)
            key = stored.get(access_key) or AccessKey(access_key, b"", self._now)
            if access_key in self._setup.secrets:
                key = with_secret(directory, key, self._setup.secrets[access_key])
            is_active = holder.enabled and declared.enabled
            if self._stays_revoked(key, is_active=is_active):
                self._withhold(access_key)
                keys += filter(None, [stored.get(access_key)])
            elif not key.secret:
                raise Conflict(
                    f'the new key {access_key} needs secret_key = {{ env = "VARIABLE" }}'
                )
            elif key.is_active != is_active:
                keys.append(with_status(directory, key, is_active=is_active))
            else:
                keys.append(key)
        return tuple(keys)

    def _stays_revoked(self, key: AccessKey, *, is_active: bool) -> bool:
        """A key without any secret must have existed if the store has applied this file before."""
        if not self._plan.is_unattended:
            return False
        if not key.secret:
            return self._is_known_file
        return is_active and self._pair(key) not in self._grantable

    def _withhold(self, access_key: str) -> None:
        self._plan.withheld.append(access_key)
        self._plan.warnings.append(
            f"The key {access_key} was removed, disabled or given another secret. A start does not restore it."
        )

    def _text(self, document: object, **more: str) -> str:
        parameters = Parameters({"PolicyDocument": compact(document), **more})
        return managed_policy_text(IamCall(self._store.root, parameters, self._now))

    # --- differences and writes

    def _pairs(self, record: object) -> dict[KeyPair, bool]:
        keys = record.keys if isinstance(record, Entity | ServiceAccount) else ()
        return {self._pair(key): key.is_active for key in keys}

    def _pair(self, key: AccessKey) -> KeyPair:
        return key.access_key, self._directory.unsealed(key) or ""

    def _compare(self, kind: Kind, name: str, names: IamRecords) -> None:
        old, new = self._before.find(kind, name), self.after.find(kind, name)
        found = differences(names.show(kind, old), names.show(kind, new))
        secrets, pairs = dict(self._pairs(old).keys()), self._pairs(new)
        if any(secrets.get(access_key, secret) != secret for access_key, secret in pairs):
            found.append(SetupDifference("secret_key", "(hidden)", "(hidden, different)"))
        if old and new and not found and _id_of(old) != _id_of(new):
            found.append(SetupDifference("user ID", _id_of(old), _id_of(new)))
        if not found and bool(old) == bool(new):
            return
        plan, place, expected = self._plan, f"{SECTIONS[kind]}.{name}", [old]
        plan.changes.append(
            SetupChange(
                "update" if old and new else "create" if new else "remove",
                SECTIONS[kind],
                name,
                found,
            )
        )
        write = partial(self._write, kind, name, expected)
        if old and new:
            expected.append(Narrowing(self._directory, self._before, self.after).between(old, new))
            plan.steps.append(Step(Stage.NARROW, place, partial(write, expected[-1])))
        stage = Stage.GRANT if new else Stage.REVOKE if kind in _KEY_HOLDERS else Stage.FINISH
        plan.steps.append(
            Step(stage, place, partial(write, new), frozenset(filter(pairs.get, pairs)))
        )

    async def _write(self, kind: Kind, name: str, expected: list[Any], record: Any) -> None:
        item = await self._store.control.get(item_key(self._account, kind, name))
        if (item and CODECS[kind].decode(item.value)) not in expected:
            raise ConcurrentModification("Another request has changed it meanwhile.")
        revision = item.revision if item else 0
        if record:
            await self._directory.save(self._account, kind, record, revision)
        else:
            await self._directory.remove(self._account, kind, name, revision, is_final=False)


def _id_of(record: object) -> str:
    """Return the ID of a user or group, or of the user of a service account."""
    return (
        record.owner_id if isinstance(record, ServiceAccount) else getattr(record, "entity_id", "")
    )


def _tags(tags: Mapping[str, str]) -> Tags:
    form: dict[str, str] = {}
    for number, (key, value) in enumerate(tags.items(), 1):
        form |= {f"Tags.member.{number}.Key": key, f"Tags.member.{number}.Value": value}
    return Parameters(form).tags()
