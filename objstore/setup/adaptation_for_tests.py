"""A production setup file on a test server: what the file expects from its store is left out, or gets a stand-in.

Each difference becomes a note of the plan. A file that is invalid in every store stays invalid.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final, TypeVar

import msgspec
from msgspec.structs import replace

from objstore.iam.state.records import Kind
from objstore.model.errors import NotImplementedByStore, ObjstoreError
from objstore.model.key_ids import key_name
from objstore.policy.principals import renamed
from objstore.setup import schema
from objstore.setup.bucket_settings import SETTINGS
from objstore.setup.file import Setup, made_up_secret
from objstore.setup.iam_records import IamRecords
from objstore.setup.problems import Conflict
from objstore.setup.store_services import StoreServices

__all__ = ["SetupAdapter", "master_keys"]

_Holder = TypeVar("_Holder", schema.User, schema.Group)
_INVALID: Final = (ValueError, ObjstoreError, RecursionError)
_NAMES_KEY: Final = ("kmsmasterkeyid", "keyid", "s3:x-amz-server-side-encryption-aws-kms-key-id")
_PRINCIPAL_ID: Final = re.compile(r"(?:AIDA|AROA)[A-Z0-9]+(?::[\w+=,.@-]+)?", re.ASCII)
"""How an export shows a deleted user, role or session."""


def master_keys(file: schema.SetupFile) -> list[str]:
    """Return the names of the KMS keys in encryption rules, inventories and policies."""
    names = (
        key_name(text)
        for member, text in _texts(msgspec.to_builtins(file))
        if member.lower() in _NAMES_KEY or text.startswith("arn:aws:kms:")
    )
    return list(dict.fromkeys(filter(None, names)))


def _texts(document: Any) -> Iterator[tuple[str, str]]:
    """Yield each string, after the name of the member that holds it."""
    pending = [("", document)]
    while pending:
        member, value = pending.pop()
        if isinstance(value, dict):
            pending += value.items()
        elif isinstance(value, list):
            pending += ((member, one) for one in value)
        elif isinstance(value, str):
            yield member, value


class SetupAdapter:
    """Makes a setup independent of the store for which it was written. What this store has is used as it is."""

    def __init__(
        self, store: StoreServices, records: IamRecords, setup: Setup, notes: list[str]
    ) -> None:
        self._store, self._records, self._notes = store, records, notes
        self._file, self._secrets = setup.file, dict(setup.secrets)

    async def applied(self) -> Setup:
        file, buckets = self._file, {}
        for name, bucket in file.buckets.items():
            buckets[name] = await self._bucket(name, bucket)
        buckets |= await self._destinations(buckets)
        groups = {name: self._attached(f"groups.{name}", one) for name, one in file.groups.items()}
        users = {name: self._user(f"users.{name}", one) for name, one in file.users.items()}
        users |= self._owners()
        if keys := master_keys(file):
            self._notes.append(f"These master keys are created when used: {', '.join(keys)}.")
        return Setup(replace(file, buckets=buckets, groups=groups, users=users), self._secrets)

    def _leave_out(self, place: str, cause: str) -> None:
        self._notes.append(f"{place} is left out: {cause}.")

    # --- buckets

    async def _bucket(self, name: str, bucket: schema.Bucket) -> schema.Bucket:
        place = f"buckets.{name}"
        if bucket.versioning is None and (bucket.object_lock or bucket.replication):
            self._notes.append(f"{place} gets the versioning that its other settings need.")
            bucket = replace(bucket, versioning="Enabled")
        if bucket.notification and not await self._has_targets(name, bucket.notification):
            self._leave_out(f"{place}.notification", "this server lacks its targets")
            bucket = replace(bucket, notification=None)
        if bucket.replication:
            self._leave_out(f"{place}.replication", "a test server sends no data to other stores")
            bucket = replace(bucket, replication=None)
        if bucket.inventory:
            kept = [one for one in bucket.inventory if self._can_report(place, one)]
            bucket = replace(bucket, inventory=kept)
        return replace(bucket, policy=bucket.policy and self._with_arns(bucket.policy))

    async def _has_targets(self, bucket: str, notification: object) -> bool:
        with suppress(*_INVALID):
            for rule in SETTINGS["notification"].parse(notification).rules:
                target = await self._store.targets.resolve(rule.arn, bucket)
                if not (target and target.takes_events):
                    return False
            return True
        return False

    def _can_report(self, place: str, document: Any) -> bool:
        try:
            (inventory,) = SETTINGS["inventory"].parse([document]).values()
        except NotImplementedByStore:
            if not any(text in {"Parquet", "ORC"} for _, text in _texts(document)):
                return True
            cause = "its format needs pyarrow"
        except _INVALID:
            return True  # The planner reports it.
        else:
            if inventory.account_id in {None, self._store.root.identity.account_id}:
                return True
            cause = f"its destination belongs to the account {inventory.account_id}"
        self._leave_out(f"{place}.inventory {document.get('Id', '')}".rstrip(), cause)
        return False

    def _with_arns(self, policy: Any) -> Any:
        """The ID of a deleted principal cannot be saved. It becomes an unused ARN, which matches no caller either."""
        prefix = f"arn:aws:iam::{self._store.root.identity.account_id}:user/deleted/"
        texts = (text for member, text in _texts(policy) if member == "AWS")
        arns = {text: prefix + text for text in texts if _PRINCIPAL_ID.fullmatch(text)}
        with suppress(LookupError, TypeError, AttributeError):  # The planner reports it.
            return json.loads(renamed(json.dumps(policy), arns)) if arns else policy
        return policy

    async def _destinations(self, buckets: dict[str, schema.Bucket]) -> dict[str, schema.Bucket]:
        """Return the missing buckets that receive access logs and inventory reports."""
        names: set[str] = set()
        for bucket in buckets.values():
            with suppress(*_INVALID):
                if logging := bucket.logging and SETTINGS["logging"].parse(bucket.logging):
                    names.add(logging.target_bucket)
                inventories = SETTINGS["inventory"].parse(bucket.inventory or [])
                names |= {one.bucket for one in inventories.values()}
        registry = self._store.registry
        missing = [name for name in sorted(names - buckets.keys()) if not await registry.find(name)]
        self._notes += (f"The undeclared destination bucket {name} is created." for name in missing)
        return dict.fromkeys(missing, schema.Bucket())

    # --- identities

    def _has_policy(self, place: str, name: str) -> bool:
        try:
            return name in self._file.policies or bool(self._records.arn(name))
        except Conflict:
            self._leave_out(f"The policy {name} of {place}", "the file does not declare it")
            return False

    def _has_group(self, place: str, name: str) -> bool:
        if name in self._file.groups or self._records.find(Kind.GROUP, name):
            return True
        self._leave_out(f"The group {name} of {place}", "the file does not declare it")
        return False

    def _attached(self, place: str, holder: _Holder) -> _Holder:
        policies = [name for name in holder.policies if self._has_policy(place, name)]
        return replace(holder, policies=policies)

    def _user(self, place: str, user: schema.User) -> schema.User:
        boundary = user.permissions_boundary
        if boundary and not self._has_policy(f"{place}.permissions_boundary", boundary):
            boundary = ""
        groups = [name for name in user.groups if self._has_group(place, name)]
        return replace(self._attached(place, user), groups=groups, permissions_boundary=boundary)

    def _owners(self) -> dict[str, schema.User]:
        """Return the missing users of service accounts. Each has a key, because its service accounts would not work without."""
        names = {account.user for account in self._file.service_accounts.values()}
        users = {}
        for name in sorted(names - {schema.ROOT_USER, *self._file.users}):
            if not self._records.find(Kind.USER, name):
                key = f"owner-{made_up_secret(name)}"
                users[name], self._secrets[key] = schema.User(access_key=key), made_up_secret(key)
                self._notes.append(
                    f"The undeclared user {name} is created without permissions, so its service accounts have none."
                )
        return users
