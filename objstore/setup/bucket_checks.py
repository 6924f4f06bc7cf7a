"""The checks that the writes to a bucket would make, done during planning so that a faulty file changes nothing.

A check raises `ValueError` or an S3 error for an invalid value, and `Conflict` if the value only does not fit this store.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Container, Iterable
from typing import Any, Final, TypeAlias

from msgspec.structs import replace

from objstore.iam.state.principals import PrincipalIds
from objstore.model.errors import MalformedPolicy
from objstore.model.key_ids import key_name, names_default_key
from objstore.model.names import is_bucket_name
from objstore.model.objects import BucketRecord
from objstore.policy.document import compile_bucket_policy, require_supported
from objstore.policy.principals import names_in
from objstore.policy.statement import Policy
from objstore.s3.configurations import KINDS
from objstore.service.pitr.records import RestoreRecords
from objstore.setup.bucket_settings import read_setting
from objstore.setup.plan import Plan
from objstore.setup.problems import Conflict, cause_of
from objstore.setup.store_services import StoreServices

_PolicyIds: TypeAlias = tuple[tuple[str, str], ...]
"""The ARN and the ID of each user and role that a bucket policy names."""

_SETTINGS_THAT_NEED_VERSIONING: Final = ("object_lock", "replication")


async def find_root_bucket(store: StoreServices, name: str) -> BucketRecord | None:
    """Return root's bucket of this name, or None if there is no such bucket yet.

    Raises `ValueError` if the name is invalid, and `Conflict` if the bucket belongs to another account.
    """
    bucket = await store.registry.find(name)
    if bucket is None and not is_bucket_name(name):
        raise ValueError(
            "a bucket name has 3 to 63 lowercase letters, digits, hyphens or periods, and no reserved form"
        )
    if bucket is not None and bucket.owner != store.root.identity.canonical_id:
        raise Conflict(f"the bucket {name} belongs to another account")
    return bucket


class BucketChecks:
    """Checks the changed settings of the buckets in one plan, and adds notes about their consequences."""

    def __init__(
        self,
        store: StoreServices,
        plan: Plan,
        declared_buckets: Container[str],
        principals: PrincipalIds,
    ) -> None:
        self._store = store
        self._plan = plan
        self._declared_buckets = declared_buckets
        self._principals = principals

    async def check_changes(
        self,
        bucket: BucketRecord,
        old: dict[str, Any],
        new: dict[str, Any],
        changed: dict[str, Any],
        *,
        exists: bool,
    ) -> None:
        """Check each changed setting of a bucket and record its problem. Then raise an error if one lacks versioning.

        `old` and `new` have the present and wanted values by setting, and `changed` is the part of `new` that differs.
        """
        for setting, value in changed.items():
            place = f"buckets.{bucket.name}.{setting}"
            with self._plan.problems.at(place, depends_on_store=exists):
                await self._check_setting(bucket, setting, old.get(setting), value)
        if changed.keys() & {"versioning", *_SETTINGS_THAT_NEED_VERSIONING}:
            await self._check_versioning(bucket if exists else None, new)
        if exists and changed.get("versioning") == "Suspended" and new.get("lifecycle"):
            self._plan.notes.append(
                f"With versioning suspended, lifecycle rules permanently delete the expired null versions in {bucket.name}. "
                "The preview uses the present versioning, and may list them as only hidden."
            )

    async def _check_versioning(self, stored: BucketRecord | None, new: dict[str, Any]) -> None:
        """Raise an error if the bucket would have object lock or replication after the run, but no enabled versioning.

        `stored` is None for a new bucket. `new` has the settings that the run controls, and the others keep their stored value.
        """
        resulting = {}
        if stored is not None:
            for setting in ("versioning", *_SETTINGS_THAT_NEED_VERSIONING):
                resulting[setting] = await read_setting(self._store, stored, setting)
        resulting |= new
        if resulting.get("versioning") == "Enabled":
            return
        for setting in _SETTINGS_THAT_NEED_VERSIONING:
            if not resulting.get(setting):
                continue
            message = f'{setting} needs versioning = "Enabled"'
            if setting in new and "versioning" in new:
                raise ValueError(message)  # The file contradicts itself, so it fits no store.
            raise Conflict(message)

    async def _check_setting(self, bucket: BucketRecord, setting: str, old: Any, new: Any) -> None:
        """Raise an error if one setting of the bucket cannot change from `old` to `new`. A false value means it is absent."""
        if setting == "restore_window":
            await self._check_restore_window(bucket, old_s=old or 0, new_s=new or 0)
        elif not new:
            if setting == "object_lock":
                raise ValueError("object lock cannot be disabled")
        elif setting == "encryption":
            await self._note_unknown_master_key(bucket.name, new.key_id)
        elif setting == "notification":
            await self._check_notification_targets(bucket.name, new.rules)
        elif setting == "replication":
            await self._check_replication_targets(bucket.name, new.rules)
        elif setting == "logging":
            await self._check_log_destination(new.target_bucket)
        elif setting == "inventory":
            await self._check_inventory_destinations(new.values())
        else:
            _validate_as_s3_does(bucket, setting, new)

    async def _check_restore_window(self, bucket: BucketRecord, *, old_s: int, new_s: int) -> None:
        """Raise `ValueError` if the window would become shorter while a point-in-time restore of the bucket is running."""
        if new_s >= old_s:
            return
        for restore, _ in await RestoreRecords(self._store.control).running():
            if restore.bucket_id == bucket.bucket_id and restore.ended is None:
                raise ValueError(
                    "it cannot be shortened during a restore: wait for it, or cancel it"
                )

    async def _note_unknown_master_key(self, bucket_name: str, key_id: str) -> None:
        """Add a note if a bucket's default encryption uses a master key that the store does not know.

        It is no error, because Vault may have the key, and a new store can get it only after its start.
        """
        known_names = {key.name for key in await self._store.keys.keys()}
        settings = self._store.keys.settings
        known_names |= {settings.kms_default_key, *settings.kms_keys}
        if not names_default_key(key_id) and key_name(key_id) not in known_names:
            self._plan.notes.append(
                f"Uploads to {bucket_name} fail unless the master key {key_id} exists. "
                "Create it with `objstore-node master-key add`."
            )

    # --- targets and destination buckets

    async def _check_notification_targets(self, bucket_name: str, rules: Iterable[Any]) -> None:
        """Raise `Conflict` unless the ARN of each notification rule names a target that accepts this bucket's events."""
        for rule in rules:
            target = await self._store.targets.resolve(rule.arn, bucket_name)
            if target is None or not target.takes_events:
                raise _missing_target(rule.arn)

    async def _check_replication_targets(self, bucket_name: str, rules: Iterable[Any]) -> None:
        """Raise `Conflict` unless each enabled replication rule names an S3 target that may connect the two buckets."""
        for rule in rules:
            target_name, _, remote_bucket = rule.destination.partition("/")
            target = await self._store.targets.find(target_name)
            is_usable = (
                target is not None
                and target.kind == "s3"
                and target.allows(bucket_name)
                and target.reaches(remote_bucket)
            )
            if rule.is_enabled and not is_usable:
                raise _missing_target(target_name)

    async def _check_log_destination(self, name: str) -> None:
        """Raise an error unless the bucket that receives access logs is declared, or exists in root's account."""
        if name in self._declared_buckets:
            return
        if await find_root_bucket(self._store, name) is None:
            raise _missing_bucket(name)

    async def _check_inventory_destinations(self, inventories: Iterable[Any]) -> None:
        """Raise `Conflict` unless each bucket that receives inventory reports is declared, or exists in any account."""
        for inventory in inventories:
            if inventory.bucket in self._declared_buckets:
                continue
            if await self._store.registry.find(inventory.bucket) is None:
                raise _missing_bucket(inventory.bucket)

    # --- the bucket policy

    async def bind_policy(self, bucket: BucketRecord, *, is_changed: bool) -> _PolicyIds:
        """Return the ARN and the ID of each principal in the policy of a planned bucket record.

        Raises `Conflict` if a principal does not exist, except on a test server, whose plan only gets a note.
        A changed policy is also checked, as PutBucketPolicy would do.
        """
        if not bucket.policy:
            return ()
        policy = compile_bucket_policy(bucket.policy, bucket.name)
        if is_changed:
            require_supported(policy)
            self._check_public_access(bucket, policy)
        if self._plan.is_for_tests:
            return await self._bind_existing_principals(bucket, policy)
        try:
            return await self._principals.of(policy, bucket.owner)
        except MalformedPolicy as missing_principal:
            raise Conflict(cause_of(missing_principal)) from None

    def _check_public_access(self, bucket: BucketRecord, policy: Policy) -> None:
        """Raise an error if the policy is public although the bucket's public access block forbids that."""
        block = bucket.public_access_block
        if not (policy.is_public and block and block.block_public_policy):
            return
        message = "it is public, but public_access_block has BlockPublicPolicy"
        if "public_access_block" in self._plan.declared.get(f"buckets.{bucket.name}", ()):
            raise ValueError(message)  # The file contradicts itself, so it fits no store.
        raise Conflict(message)

    async def _bind_existing_principals(self, bucket: BucketRecord, policy: Policy) -> _PolicyIds:
        """Return the ARN and ID of each principal of a policy that exists on this test server, and add a note for each other.

        A principal without an ID matches by name, so a test can still create it.
        """
        ids: list[tuple[str, str]] = []
        for name in sorted(names_in(policy)):
            # The lookup fails for a whole policy if one principal is missing, so each is looked up in a policy of its own.
            statement = replace(policy.statements[0], principals=frozenset({name}))
            single_principal_policy = dataclasses.replace(policy, statements=(statement,))
            try:
                ids += await self._principals.of(single_principal_policy, bucket.owner)
            except MalformedPolicy:
                self._plan.notes.append(
                    f"The policy of the bucket {bucket.name} names {name}, which does not exist here."
                )
        return tuple(ids)


def _validate_as_s3_does(bucket: BucketRecord, setting: str, value: Any) -> None:
    """Run S3's check of a configuration against the bucket's other settings, if its kind has such a check."""
    subresource = "ownershipControls" if setting == "ownership_controls" else setting
    kind = KINDS.get(subresource)
    if kind is not None and kind.validate is not None:
        kind.validate(value, bucket)


def _missing_target(name: str) -> Conflict:
    """Return the error for a rule whose target does not exist, or may not be used by the bucket."""
    return Conflict(
        f"there is no target {name} that it may use: add one with `objstore-node target add`"
    )


def _missing_bucket(name: str) -> Conflict:
    """Return the error for a setting whose destination bucket is neither declared nor present."""
    return Conflict(f"it needs the bucket {name}: declare it in buckets")
