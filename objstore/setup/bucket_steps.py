"""The writes that create and change the buckets of a setup file, and their stages.

`fields` are the new values of fields of the bucket record, by field name. They change in one write. `changed` has the new value
of every changed setting, by its name in the file. Each one that is stored outside the record needs a write of its own.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from objstore.model.errors import NoSuchBucket
from objstore.model.objects import BucketRecord
from objstore.s3.inputs import CreateBucketInput
from objstore.setup.bucket_settings import SETTINGS, SeparateSetting
from objstore.setup.file import compact_json
from objstore.setup.plan import Plan, Stage, Step
from objstore.setup.store_services import StoreServices

_SETTINGS_WITH_DESTINATION_BUCKETS: Final = ("logging", "inventory")


class BucketSteps:
    """Adds the steps for created and changed buckets to a plan."""

    def __init__(self, store: StoreServices, plan: Plan) -> None:
        self._store = store
        self._plan = plan

    def plan_creation(
        self, blank: BucketRecord, fields: dict[str, Any], changed: dict[str, Any]
    ) -> None:
        """Add the steps that create a bucket with its settings. `blank` is a record with its name and no settings.

        If that takes several writes, the bucket denies all requests meanwhile, so that no object misses its encryption or lock.
        """
        place = f"buckets.{blank.name}"
        if not any(isinstance(SETTINGS[setting], SeparateSetting) for setting in changed):
            create = partial(self._create_bucket, blank, fields)
            self._plan.steps.append(Step(Stage.BUCKETS, place, create))
            return

        closed_fields = fields | {"policy": deny_all_policy(blank.name)}
        create = partial(self._create_bucket, blank, closed_fields)
        self._plan.steps.append(Step(Stage.CONFIGURE, place, create))
        # The run owns the temporary policy, so that the next run removes it if this one is interrupted.
        self._plan.owned.setdefault(place, set()).add("policy")

        # From here on, it is an update of the closed bucket, which replaces the temporary policy with the declared one or none.
        closed_bucket = replace(blank, **closed_fields)
        final_fields = {"policy": b""} | fields
        self.plan_update(closed_bucket, final_fields, changed)

    def plan_update(
        self, bucket: BucketRecord, fields: dict[str, Any], changed: dict[str, Any]
    ) -> None:
        """Add a step for the bucket record if its `fields` change, and one for each changed setting that is stored separately."""
        place = f"buckets.{bucket.name}"
        if replace(bucket, **fields) != bucket:
            update = partial(self._update_record, bucket.name, fields)
            self._plan.steps.append(Step(Stage.BUCKETS, place, update))

        settings = list(changed)
        if changed.get("versioning") == "Suspended":
            # Versioning is suspended last, after the removal of the settings that need it.
            settings.remove("versioning")
            settings.append("versioning")
        for setting in settings:
            definition = SETTINGS[setting]
            if isinstance(definition, SeparateSetting):
                value = changed[setting]
                write = partial(self._write_setting, bucket.name, definition, value)
                stage = _stage_of(setting, value)
                self._plan.steps.append(Step(stage, f"{place}.{setting}", write))

    async def _create_bucket(self, blank: BucketRecord, fields: dict[str, Any]) -> None:
        """Create the bucket that `blank` names, with these fields in its record."""
        request = CreateBucketInput(blank.name, tags=fields.get("tags", ()))
        await self._store.buckets.create_bucket(self._store.root_call(blank), request, **fields)
        # If a client has created the bucket since the plan was made, it still lacks the fields.
        await self._update_record(blank.name, fields)

    async def _update_record(self, name: str, fields: dict[str, Any]) -> None:
        """Set these fields in a bucket's current record, unless they already have these values."""
        bucket = await self._current_record(name)
        if replace(bucket, **fields) != bucket:
            await self._store.registry.update(bucket, **fields)

    async def _write_setting(self, name: str, definition: SeparateSetting, value: Any) -> None:
        """Write one separately stored setting of the bucket `name`. A false value removes it."""
        bucket = await self._current_record(name)
        await definition.write(self._store, bucket, value)

    async def _current_record(self, name: str) -> BucketRecord:
        """Return a bucket's record as it is now, after any earlier steps. Raises `NoSuchBucket` if it was deleted."""
        bucket = await self._store.registry.find(name)
        if bucket is None:
            raise NoSuchBucket(bucket_name=name)
        return bucket


def _stage_of(setting: str, value: Any) -> Stage:
    """Return the stage in which a separately stored bucket setting gets its new value.

    Most are written early. Removals, the suspension of versioning, and settings that need another bucket to exist come late.
    """
    is_removal = not value
    if is_removal or value == "Suspended" or setting in _SETTINGS_WITH_DESTINATION_BUCKETS:
        return Stage.FINISH
    return Stage.CONFIGURE


def deny_all_policy(bucket_name: str) -> bytes:
    """Return the temporary bucket policy that denies all requests to a new bucket until its settings are written."""
    arns = [f"arn:aws:s3:::{bucket_name}", f"arn:aws:s3:::{bucket_name}/*"]
    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": arns}
    return compact_json({"Id": "unfinished-setup", "Statement": denial}).encode()
