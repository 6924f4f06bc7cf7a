"""The planner for buckets. It changes only the settings that the file declares, or that the previous file declared.

A setting is named as in the file, such as `lifecycle`. `old` and `new` map these names to the parsed values that a bucket has and
must get. A false value, such as None, means that the setting is absent. A run never deletes a bucket.
"""

from __future__ import annotations

import asyncio
import json
from typing import Any, Final

import msgspec
from msgspec.structs import asdict, replace

from objstore.iam.state.principals import PrincipalIds
from objstore.model.names import BucketId, BucketName
from objstore.model.objects import BucketRecord
from objstore.policy.document import compile_bucket_policy
from objstore.setup import schema
from objstore.setup.bucket_checks import BucketChecks, find_root_bucket
from objstore.setup.bucket_settings import SETTINGS, RecordField, read_setting, show_settings
from objstore.setup.bucket_steps import BucketSteps, deny_all_policy
from objstore.setup.bucket_warnings import review_bucket
from objstore.setup.iam_records import IamRecords, name_in_arn
from objstore.setup.overwritten_values import OverwrittenValues
from objstore.setup.plan import Plan, SetupChange, SetupDifference, differences
from objstore.setup.store_services import StoreServices

_NEVER_REMOVED: Final = frozenset({"versioning", "object_lock", "restore_window"})
"""The settings that stay when they leave the file. They cannot be removed, or their removal deletes data."""
_SAFEGUARDS: Final = frozenset(
    {"encryption", "notification", "replication", "change_feed", "logging"}
)
"""The settings that a possibly truncated file does not remove. Putting them back would not cover the writes that they missed."""


class BucketPlanner:
    """Adds the changes and steps for the buckets of one file to a plan."""

    def __init__(
        self,
        store: StoreServices,
        declarations: dict[str, schema.Bucket],
        plan: Plan,
        identities: IamRecords,
        overwritten: OverwrittenValues,
    ) -> None:
        """Prepare for one run. `identities` are the planned ones, which a bucket policy may name before they exist."""
        self._store = store
        self._declarations = declarations
        self._plan = plan
        self._identities = identities
        self._overwritten = overwritten
        self._principals = PrincipalIds(store.directory, planned=identities.find)
        self._checks = BucketChecks(store, plan, declarations.keys(), self._principals)
        self._steps = BucketSteps(store, plan)

    async def plan(self) -> None:
        """Plan the changes to each declared bucket, and to each bucket that gets its manual settings back."""
        plan = self._plan
        plan.declared["buckets"] = set(self._declarations)
        manual_settings = await self._manual_settings_to_restore()
        dropped_buckets = plan.owned.get("buckets", set()) - self._declarations.keys()
        for name in sorted(dropped_buckets - manual_settings.keys()):
            plan.notes.append(
                f"The bucket {name} has left the file. It stays, with its objects, its policy and its other settings."
            )
        for name in self._declarations | manual_settings:
            with plan.problems.at(f"buckets.{name}"):
                await self._plan_bucket(name, manual_settings.get(name, {}))
            await asyncio.sleep(0)  # A large file must not block requests.
        await self._note_policies_with_removed_users()

    async def _plan_bucket(self, name: str, manual_settings: dict[str, Any]) -> None:
        """Compare one bucket with the file and check the result. If they differ, add a change and its steps to the plan."""
        declared = self._declarations.get(name)
        stored = await find_root_bucket(self._store, name)
        exists = stored is not None
        blank = self._blank_record(name)
        bucket = stored or blank

        # 1. Find the wanted and the present value of each setting that the run controls.
        new = await self._wanted_settings(bucket, declared, manual_settings)
        old = {}
        if exists:
            old = {setting: await read_setting(self._store, bucket, setting) for setting in new}
        if declared is not None:
            self._plan_copies_of_manual_settings(name, old, new)
            review_bucket(self._plan, name, declared, old if exists else None)
            self._keep_safeguards(name, old, new)

        # 2. Compare them in the file's notation, and check the changed ones.
        found = differences(show_settings(old), show_settings(new))
        changed_names = {difference.name for difference in found}
        changed = {setting: value for setting, value in new.items() if setting in changed_names}
        await self._checks.check_changes(bucket, old, new, changed, exists=exists)

        # 3. Bind the policy to the IDs of its principals. An unchanged policy gets new IDs if a user was created again.
        fields = _record_fields(changed, blank)
        if "policy" in new:
            is_policy_changed = "policy" in changed
            with self._plan.problems.at(f"buckets.{name}.policy"):
                planned = replace(bucket, **fields)
                ids = await self._checks.bind_policy(planned, is_changed=is_policy_changed)
                fields["policy_ids"] = ids
                if not is_policy_changed and ids != bucket.policy_ids:
                    old_ids = dict(bucket.policy_ids)
                    found.append(SetupDifference("policy principals", old=old_ids, new=dict(ids)))

        # 4. Plan the writes.
        if not exists:
            self._plan.changes.append(SetupChange("create", "buckets", name, found))
            self._steps.plan_creation(bucket, fields, changed)
        elif found:
            self._plan.changes.append(SetupChange("update", "buckets", name, found))
            self._steps.plan_update(bucket, fields, changed)

    def _blank_record(self, name: str) -> BucketRecord:
        """Return the record of a bucket of root that does not exist yet: it has no ID, and each setting has its default."""
        root = self._store.root.identity
        return BucketRecord(
            name=BucketName(name),
            bucket_id=BucketId(b""),
            owner=root.canonical_id,
            owner_account=root.account_id,
            created=self._store.directory.now(),
            region="",
        )

    # --- the wanted settings

    async def _wanted_settings(
        self, bucket: BucketRecord, declared: schema.Bucket | None, manual_settings: dict[str, Any]
    ) -> dict[str, Any]:
        """Return the value that each setting must have after the run, or None to remove it. Any other setting is left alone.

        `declared` is None if the file lacks the bucket. `manual_settings` are restored unless the file declares them.
        """
        place = f"buckets.{bucket.name}"
        wanted = {}
        if declared is not None:
            wanted = self._parse_declaration(place, declared)
        for setting, value in manual_settings.items():
            if setting not in self._plan.declared.get(place, ()):
                wanted[setting] = value
        if wanted.get("policy") and await self._is_export_of_policy(bucket, wanted["policy"]):
            del wanted["policy"]
        return wanted

    def _parse_declaration(self, place: str, declared: schema.Bucket) -> dict[str, Any]:
        """Return the parsed value of each declared setting of a bucket, and record in the plan that the file declares them.

        A setting that is declared as an empty table, or that has left the file, gets the value None, which removes it.
        """
        plan = self._plan
        given = {setting: value for setting, value in asdict(declared).items() if value is not None}
        plan.declared[place] = set(given)
        dropped = plan.owned.get(place, set()) - given.keys()
        for setting in sorted(dropped & _NEVER_REMOVED):
            plan.notes.append(f"{place}.{setting} has left the file, and stays as it is.")
        removed = dropped - _NEVER_REMOVED

        wanted: dict[str, Any] = {}
        # The result has the order of `SETTINGS`, which is the order of the writes.
        for setting, definition in SETTINGS.items():
            if setting in removed or given.get(setting) == {}:
                wanted[setting] = None
            elif setting in given:
                with plan.problems.at(f"{place}.{setting}"):
                    wanted[setting] = definition.parse(given[setting])
        return wanted

    async def _is_export_of_policy(self, bucket: BucketRecord, declared_policy: bytes) -> bool:
        """Return whether the declared policy is the stored one as an export shows it, and the export has changed its text.

        An export shows a deleted principal by its ID. Such a policy can stay in the bucket, but it cannot be saved again.
        """
        if not bucket.policy_ids:
            return False
        stored_text = bucket.policy.decode()
        exported_text = await self._principals.shown(stored_text, bucket.policy_ids, bucket.owner)
        if not exported_text:
            return False
        exported = json.loads(exported_text)
        if exported == json.loads(stored_text):
            return False
        return bool(exported == json.loads(declared_policy))

    def _keep_safeguards(self, name: str, old: dict[str, Any], new: dict[str, Any]) -> None:
        """If the file may be truncated, delete the safeguards that have left it from `old` and `new`, so that they stay.

        A safeguard is a setting that only protects the bucket, such as its encryption or a policy that only denies.
        """
        if not self._plan.may_be_truncated:
            return
        declared_settings = self._plan.declared[f"buckets.{name}"]
        for setting, value in list(old.items()):
            has_left_file = setting not in declared_settings
            if value and has_left_file and _is_safeguard(name, setting, value):
                del old[setting]
                del new[setting]
                # The setting stays owned by the file, so that `objstore-node apply` can remove it later.
                declared_settings.add(setting)
                self._plan.report_kept_safeguard(f"buckets.{name}.{setting}")

    # --- settings that an operator has made by hand

    def _plan_copies_of_manual_settings(
        self, name: str, old: dict[str, Any], new: dict[str, Any]
    ) -> None:
        """Plan a copy of each setting that this file declares and the previous file did not, before it is overwritten."""
        place = f"buckets.{name}"
        previously_owned = self._plan.previously_owned
        was_bucket_declared = name in previously_owned.get("buckets", ())
        newly_declared = self._plan.declared[place] - previously_owned.get(place, set())
        for setting in old.keys() & (newly_declared - _NEVER_REMOVED):
            if was_bucket_declared and not old[setting]:
                continue  # The previous file removes the setting when it returns, so its absence needs no copy.
            self._overwritten.plan_copy(
                f"{place}.{setting}",
                manual=_setting_to_json(setting, old[setting]),
                written=_setting_to_json(setting, new[setting]),
            )

    async def _manual_settings_to_restore(self) -> dict[str, dict[str, Any]]:
        """Return the manual values that a start has overwritten and that this file restores, by bucket and setting.

        A setting that has changed again since that start is left out, so that the later change stays.
        """
        settings_by_bucket: dict[str, dict[str, Any]] = {}
        for place, copy in self._overwritten.to_restore.items():
            if not place.startswith("buckets."):
                continue
            # The place is `buckets.NAME.SETTING`, and NAME can contain periods.
            name, _, setting = place.removeprefix("buckets.").rpartition(".")
            bucket = await self._store.registry.find(name)
            if bucket is None:
                continue
            present_value = await read_setting(self._store, bucket, setting)
            if _setting_to_json(setting, present_value) == copy.written:
                manual_value = _setting_from_json(setting, copy.manual)
                settings_by_bucket.setdefault(name, {})[setting] = manual_value
        return settings_by_bucket

    async def _note_policies_with_removed_users(self) -> None:
        """Add a note for each undeclared bucket policy that names a user whom this run removes, or creates with a new ID.

        As in AWS, a policy is bound to the user's ID, and does not apply to a later user of the same name. A run binds only the
        declared policies again.
        """
        plan = self._plan
        created_or_removed_users = set()
        for change in plan.changes:
            if change.section == "users" and change.action != "update":
                created_or_removed_users.add(change.name)
        if not created_or_removed_users:
            return
        async for bucket in self._store.registry.scan():
            place = f"buckets.{bucket.name}"
            if "policy" in plan.owned.get(place, ()) or "policy" in plan.declared.get(place, ()):
                continue
            users = created_or_removed_users & self._missing_principals(bucket)
            if users:
                plan.notes.append(
                    f"The policy of the bucket {bucket.name} names the removed user {min(users)}. "
                    "Neither its Allow nor its Deny applies to a new user of that name, until you declare it or save it again."
                )

    def _missing_principals(self, bucket: BucketRecord) -> set[str]:
        """Return the names of the principals in a bucket's policy whose IDs belong to no identity after the run."""
        return {
            name_in_arn(arn)
            for arn, principal_id in bucket.policy_ids
            if principal_id not in self._identities.by_id
        }


def _record_fields(changed: dict[str, Any], blank: BucketRecord) -> dict[str, Any]:
    """Return the new values of the changed settings that are part of the bucket record, by the name of their field.

    A removed setting gets the default value, which `blank` has.
    """
    fields = {}
    for setting, value in changed.items():
        definition = SETTINGS[setting]
        if isinstance(definition, RecordField):
            fields[definition.field_name] = value or getattr(blank, definition.field_name)
    return fields


def _setting_to_json(setting: str, value: Any) -> bytes:
    """Return a setting's value as JSON in the file's notation, or `null` if it is absent. Equal values give equal bytes."""
    shown = show_settings({setting: value}).get(setting)
    return json.dumps(shown, sort_keys=True).encode()


def _setting_from_json(setting: str, text: bytes) -> Any:
    """Return the parsed value for a result of `_setting_to_json`, or None if the setting was absent."""
    shown = json.loads(text)
    if shown is None:
        return None
    declaration = msgspec.convert({setting: shown}, schema.Bucket)
    return SETTINGS[setting].parse(getattr(declaration, setting))


def _is_safeguard(bucket_name: str, setting: str, value: Any) -> bool:
    """Return whether a stored setting only protects the bucket, so that a possibly truncated file must not remove it."""
    if setting != "policy":
        return setting in _SAFEGUARDS
    if value == deny_all_policy(bucket_name):
        return False  # An interrupted run has left this temporary policy behind.
    # A policy that also allows something must go, because its removal may be a revocation.
    policy = compile_bucket_policy(value, BucketName(bucket_name))
    return not any(statement.is_allow for statement in policy.statements)
