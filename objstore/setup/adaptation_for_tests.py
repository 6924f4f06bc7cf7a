"""Adaptation of a production setup file to a test server, which starts empty.

Whatever the file expects from the production store, such as a target or an undeclared policy, is left out or gets a substitute.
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

_UserOrGroup = TypeVar("_UserOrGroup", schema.User, schema.Group)
_PARSE_ERRORS: Final = (ValueError, ObjstoreError, RecursionError)
"""What the parser of a bucket setting raises for an invalid declaration."""
_MASTER_KEY_MEMBERS: Final = (
    "kmsmasterkeyid",
    "keyid",
    "s3:x-amz-server-side-encryption-aws-kms-key-id",
)
"""The JSON members, in lowercase, that name a master key in an encryption rule, an inventory and a policy's condition."""
_PRINCIPAL_ID: Final = re.compile(r"(?:AIDA|AROA)[A-Z0-9]+(?::[\w+=,.@-]+)?", re.ASCII)
"""Matches the ID by which an export shows a deleted user, role or session."""


def master_keys(file: schema.SetupFile) -> list[str]:
    """Return the names of the KMS keys in the file's encryption rules, inventories and policies, each once."""
    names = []
    for member, text in _strings_in(msgspec.to_builtins(file)):
        if member.lower() in _MASTER_KEY_MEMBERS or text.startswith("arn:aws:kms:"):
            name = key_name(text)
            if name:
                names.append(name)
    return list(dict.fromkeys(names))


def _strings_in(document: Any) -> Iterator[tuple[str, str]]:
    """Yield `(member, string)` for each string at any depth of a JSON value. `member` is the key that holds it or its list."""
    pending = [("", document)]
    while pending:
        member, value = pending.pop()
        if isinstance(value, dict):
            pending.extend(value.items())
        elif isinstance(value, list):
            pending.extend((member, item) for item in value)
        elif isinstance(value, str):
            yield member, value


class SetupAdapter:
    """Makes a setup independent of the store for which it was written. What the test server does have is used as it is."""

    def __init__(
        self, store: StoreServices, records: IamRecords, setup: Setup, notes: list[str]
    ) -> None:
        """Prepare for one run. `records` are the test server's present ones, and `notes` gets a sentence for each difference."""
        self._store = store
        self._records = records
        self._notes = notes
        self._file = setup.file
        self._secrets = dict(setup.secrets)

    async def adapt(self) -> Setup:
        """Return a copy of the setup that this test server can apply."""
        buckets = {}
        for name, bucket in self._file.buckets.items():
            buckets[name] = await self._adapt_bucket(name, bucket)
        buckets |= await self._missing_destination_buckets(buckets)

        groups = {}
        for name, group in self._file.groups.items():
            groups[name] = self._without_missing_policies(f"groups.{name}", group)
        users = {}
        for name, user in self._file.users.items():
            users[name] = self._adapt_user(f"users.{name}", user)
        users |= self._missing_service_account_users()

        key_names = master_keys(self._file)
        if key_names:
            self._notes.append(f"These master keys are created when used: {', '.join(key_names)}.")
        file = replace(self._file, buckets=buckets, groups=groups, users=users)
        return Setup(file, self._secrets)

    def _note_omission(self, subject: str, cause: str) -> None:
        """Add a note that a part of the file is not applied on this test server."""
        self._notes.append(f"{subject} is left out: {cause}.")

    # --- buckets

    async def _adapt_bucket(self, name: str, bucket: schema.Bucket) -> schema.Bucket:
        """Return a bucket's declaration without the settings that cannot work here, and with the versioning that it needs."""
        place = f"buckets.{name}"
        if bucket.versioning is None and (bucket.object_lock or bucket.replication):
            self._notes.append(f"{place} gets the versioning that its other settings need.")
            bucket = replace(bucket, versioning="Enabled")
        if bucket.notification and not await self._has_targets(name, bucket.notification):
            self._note_omission(f"{place}.notification", "this server lacks its targets")
            bucket = replace(bucket, notification=None)
        if bucket.replication:
            cause = "a test server sends no data to other stores"
            self._note_omission(f"{place}.replication", cause)
            bucket = replace(bucket, replication=None)
        if bucket.inventory:
            bucket = replace(bucket, inventory=self._usable_inventories(place, bucket.inventory))
        if bucket.policy:
            bucket = replace(bucket, policy=self._replace_deleted_principals(bucket.policy))
        return bucket

    async def _has_targets(self, bucket_name: str, notification: object) -> bool:
        """Return whether a notification configuration is valid, and this server has the target of each of its rules."""
        try:
            for rule in SETTINGS["notification"].parse(notification).rules:
                target = await self._store.targets.resolve(rule.arn, bucket_name)
                if target is None or not target.takes_events:
                    return False
        except _PARSE_ERRORS:
            return False
        return True

    def _usable_inventories(self, bucket_place: str, documents: list[Any]) -> list[Any]:
        """Return the inventory configurations whose reports this server can write, and add a note for each other one."""
        usable = []
        for document in documents:
            cause = self._why_inventory_cannot_work(document)
            if cause is None:
                usable.append(document)
            else:
                subject = f"{bucket_place}.inventory {document.get('Id', '')}".rstrip()
                self._note_omission(subject, cause)
        return usable

    def _why_inventory_cannot_work(self, document: Any) -> str | None:
        """Return why this server cannot write the reports of an inventory configuration, or None to keep it in the file.

        An invalid configuration is kept, so that the planner reports it.
        """
        try:
            (inventory,) = SETTINGS["inventory"].parse([document]).values()
        except NotImplementedByStore:
            needs_pyarrow = any(text in {"Parquet", "ORC"} for _, text in _strings_in(document))
            return "its format needs pyarrow" if needs_pyarrow else None
        except _PARSE_ERRORS:
            return None
        if inventory.account_id in {None, self._store.root.identity.account_id}:
            return None
        return f"its destination belongs to the account {inventory.account_id}"

    def _replace_deleted_principals(self, policy: Any) -> Any:
        """Return a bucket policy in which the ID of each deleted principal is replaced by the ARN of a user that does not exist.

        An exported policy can have such IDs, which cannot be saved. Like the ID, the ARN matches no caller.
        """
        arn_prefix = f"arn:aws:iam::{self._store.root.identity.account_id}:user/deleted/"
        arn_by_id = {}
        for member, text in _strings_in(policy):
            if member == "AWS" and _PRINCIPAL_ID.fullmatch(text):
                arn_by_id[text] = arn_prefix + text
        if not arn_by_id:
            return policy
        try:
            return json.loads(renamed(json.dumps(policy), arn_by_id))
        except (LookupError, TypeError, AttributeError):
            return policy  # It is malformed, which the planner reports.

    async def _missing_destination_buckets(
        self, buckets: dict[str, schema.Bucket]
    ) -> dict[str, schema.Bucket]:
        """Return an empty declaration for each bucket that receives logs or reports, but is neither declared nor present."""
        destinations: set[str] = set()
        for bucket in buckets.values():
            destinations |= _destinations_of(bucket)
        missing = {}
        for name in sorted(destinations - buckets.keys()):
            if await self._store.registry.find(name) is None:
                missing[name] = schema.Bucket()
                self._notes.append(f"The undeclared destination bucket {name} is created.")
        return missing

    # --- identities

    def _adapt_user(self, place: str, user: schema.User) -> schema.User:
        """Return a user's declaration without the permissions boundary, groups and policies that do not exist here."""
        boundary = user.permissions_boundary
        if boundary and not self._has_policy(boundary):
            self._note_undeclared(f"The policy {boundary} of {place}.permissions_boundary")
            boundary = ""
        groups = []
        for name in user.groups:
            if name in self._file.groups or self._records.find(Kind.GROUP, name):
                groups.append(name)
            else:
                self._note_undeclared(f"The group {name} of {place}")
        user = self._without_missing_policies(place, user)
        return replace(user, groups=groups, permissions_boundary=boundary)

    def _without_missing_policies(self, place: str, declared: _UserOrGroup) -> _UserOrGroup:
        """Return the declaration of a user or group without the attached policies that do not exist here."""
        policies = []
        for name in declared.policies:
            if self._has_policy(name):
                policies.append(name)
            else:
                self._note_undeclared(f"The policy {name} of {place}")
        return replace(declared, policies=policies)

    def _has_policy(self, name: str) -> bool:
        """Return whether a managed policy is declared in the file, is built in, or exists on this server."""
        if name in self._file.policies:
            return True
        try:
            self._records.policy_arn(name)
        except Conflict:
            return False
        return True

    def _note_undeclared(self, subject: str) -> None:
        """Add a note that a reference to an undeclared policy or group is left out. The pytest plugin looks for its wording."""
        self._note_omission(subject, "the file does not declare it")

    def _missing_service_account_users(self) -> dict[str, schema.User]:
        """Return a declaration without permissions for each missing user of a service account, and add its secret to the setup.

        Each user gets an access key, because its service accounts would not work without one.
        """
        names = {account.user for account in self._file.service_accounts.values()}
        undeclared_names = names - self._file.users.keys() - {schema.ROOT_USER}
        users = {}
        for name in sorted(undeclared_names):
            if self._records.find(Kind.USER, name):
                continue
            access_key = f"owner-{made_up_secret(name)}"
            users[name] = schema.User(access_key=access_key)
            self._secrets[access_key] = made_up_secret(access_key)
            self._notes.append(
                f"The undeclared user {name} is created without permissions, so its service accounts have none."
            )
        return users


def _destinations_of(bucket: schema.Bucket) -> set[str]:
    """Return the names of the buckets to which a declared bucket sends its access logs and inventory reports."""
    names = set()
    with suppress(*_PARSE_ERRORS):  # The planner reports an invalid setting.
        logging = SETTINGS["logging"].parse(bucket.logging) if bucket.logging else None
        if logging:
            names.add(logging.target_bucket)
        inventories = SETTINGS["inventory"].parse(bucket.inventory or [])
        names.update(inventory.bucket for inventory in inventories.values())
    return names
