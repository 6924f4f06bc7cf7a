"""The planner for buckets. It changes only the settings that the file declares, or has declared before."""

from __future__ import annotations

import asyncio
import dataclasses
import json
from functools import partial
from typing import Any, Final

import msgspec
from msgspec.structs import asdict, replace

from objstore.iam.state.principals import PrincipalIds
from objstore.model.errors import MalformedPolicy, NoSuchBucket
from objstore.model.key_ids import key_name, names_default_key
from objstore.model.names import BucketId, BucketName, is_bucket_name
from objstore.model.objects import BucketRecord
from objstore.policy.document import compile_bucket_policy, require_supported
from objstore.policy.principals import names_in
from objstore.policy.statement import Policy
from objstore.s3.configurations import KINDS
from objstore.s3.inputs import CreateBucketInput
from objstore.service.pitr.records import RestoreRecords
from objstore.setup import schema
from objstore.setup.bucket_settings import SETTINGS, Field, Setting, read_setting, show_settings
from objstore.setup.bucket_warnings import review_bucket
from objstore.setup.iam_records import IamRecords
from objstore.setup.overwritten_values import OverwrittenValues
from objstore.setup.plan import Plan, SetupChange, SetupDifference, Stage, Step, differences
from objstore.setup.problems import Conflict, cause_of
from objstore.setup.quantities import compact
from objstore.setup.store_services import StoreServices

_KEPT: Final = frozenset({"versioning", "object_lock", "restore_window"})
"""These stay when they leave the file. They cannot be removed, or their removal deletes data."""
_SAFEGUARDS: Final = frozenset(
    {"encryption", "notification", "replication", "change_feed", "logging"}
)
"""Putting these back would not make up for the writes that they have missed."""
_NEED_VERSIONING: Final = ("object_lock", "replication")
_NEED_BUCKETS: Final = ("logging", "inventory")


class BucketPlanner:
    """`identities` are the planned ones, which a bucket policy may name before they exist."""

    def __init__(
        self,
        store: StoreServices,
        buckets: dict[str, schema.Bucket],
        plan: Plan,
        identities: IamRecords,
        takeovers: OverwrittenValues,
    ) -> None:
        self._store, self._buckets, self._plan = store, buckets, plan
        self._identities, self._takeovers = identities, takeovers
        self._principals = PrincipalIds(store.directory, planned=identities.find)

    async def plan(self) -> None:
        plan = self._plan
        plan.declared["buckets"] = set(self._buckets)
        manual = await self._manual_settings()
        for name in sorted(plan.owned.get("buckets", set()) - self._buckets.keys() - manual.keys()):
            plan.notes.append(
                f"The bucket {name} has left the file. It stays, with its objects, its policy and its other settings."
            )
        for name in self._buckets | manual:
            with plan.problems.at(f"buckets.{name}"):
                await self._compare(name, self._buckets.get(name), manual.get(name, {}))
            await asyncio.sleep(0)
        await self._note_lost_principals()

    async def _manual_settings(self) -> dict[str, dict[str, Any]]:
        """Return the values that a later file has overwritten and that this run restores, by bucket and setting."""
        found: dict[str, dict[str, Any]] = {}
        for place, takeover in self._takeovers.ending.items():
            section, _, rest = place.partition(".")
            name, _, key = rest.rpartition(".")
            if section != "buckets" or not (bucket := await self._store.registry.find(name)):
                continue
            if _as_json(key, await read_setting(self._store, bucket, key)) == takeover.written:
                found.setdefault(name, {})[key] = _from_json(key, takeover.manual)
        return found

    def _note_takeovers(self, name: str, old: dict[str, Any], new: dict[str, Any]) -> None:
        """If the previous file declares the bucket, its return removes the settings that were absent, without any copy."""
        place, previous = f"buckets.{name}", self._plan.previous
        for key in old.keys() & self._plan.declared[place] - previous.get(place, set()) - _KEPT:
            if old[key] or name not in previous.get("buckets", ()):
                values = _as_json(key, old[key]), _as_json(key, new[key])
                self._takeovers.add(f"{place}.{key}", *values)

    async def _note_lost_principals(self) -> None:
        """As in AWS, a bucket policy does not apply to a later user of the same name. Only a declared one is bound again."""
        plan = self._plan
        users = {
            one.name for one in plan.changes if one.section == "users" and one.action != "update"
        }
        if not users:
            return
        async for bucket in self._store.registry.scan():
            lost = (arn for arn, bound in bucket.policy_ids if bound not in self._identities.by_id)
            named = users & {arn.rpartition("/")[2] for arn in lost}
            if named and "policy" not in plan.owned.get(
                place := f"buckets.{bucket.name}", set()
            ) | plan.declared.get(place, set()):
                plan.notes.append(
                    f"The policy of the bucket {bucket.name} names the removed user {min(named)}. "
                    "Neither its Allow nor its Deny applies to a new user of that name, until you declare it or save it again."
                )

    async def _compare(
        self, name: str, declared: schema.Bucket | None, manual: dict[str, Any]
    ) -> None:
        stored, blank = await self._find(name), self._blank(name)
        bucket, new = stored or blank, self._parse(f"buckets.{name}", declared) if declared else {}
        given = self._plan.declared.get(f"buckets.{name}", ())
        new |= {key: value for key, value in manual.items() if key not in given}
        if new.get("policy") and await self._is_exported_form(bucket, new["policy"]):
            del new["policy"]
        old = {key: await read_setting(self._store, stored, key) for key in new} if stored else {}
        if declared:
            self._note_takeovers(name, old, new)
            review_bucket(self._plan, name, declared, old if stored else None)
            self._keep_safeguards(name, old, new)
        found = differences(show_settings(old), show_settings(new))
        names = {one.name for one in found}
        changed = {key: value for key, value in new.items() if key in names}
        fields = {
            row.name: value or getattr(blank, row.name)
            for key, value in changed.items()
            if isinstance(row := SETTINGS[key], Field)
        }
        for key, value in changed.items():
            with self._plan.problems.at(f"buckets.{name}.{key}", depends_on_store=bool(stored)):
                await self._check(bucket, key, old.get(key), value)
        if names & {"versioning", *_NEED_VERSIONING}:
            await self._check_versioning(stored, new)
        if stored and changed.get("versioning") == "Suspended" and new.get("lifecycle"):
            self._plan.notes.append(
                f"With versioning suspended, lifecycle rules permanently delete the expired null versions in {name}. "
                "The preview uses the present versioning, and may list them as only hidden."
            )
        with self._plan.problems.at(f"buckets.{name}.policy"):
            if "policy" in new:
                fields["policy_ids"] = ids = await self._bind(
                    replace(bucket, **fields), is_new="policy" in names
                )
                if "policy" not in names and ids != bucket.policy_ids:
                    found.append(
                        SetupDifference("policy principals", dict(bucket.policy_ids), dict(ids))
                    )
        if found or not stored:
            self._plan.changes.append(
                SetupChange("update" if stored else "create", "buckets", name, found)
            )
            self._add_steps(bucket, fields, changed, is_new=not stored)

    def _keep_safeguards(self, name: str, old: dict[str, Any], new: dict[str, Any]) -> None:
        """Take the safeguards that have left the file out of the comparison. They stay owned, so that `apply` removes them."""
        if not self._plan.may_be_truncated:
            return
        declared = self._plan.declared[f"buckets.{name}"]
        kept = [
            key
            for key, value in old.items()
            if value and key not in declared and _is_safeguard(name, key, value)
        ]
        for key in kept:
            declared.add(key)
            del old[key], new[key]
            self._plan.keep(f"buckets.{name}.{key}")

    async def _is_exported_form(self, bucket: BucketRecord, policy: bytes) -> bool:
        """An export has the IDs of deleted principals, which can stay in a policy but cannot be saved again."""
        text = bucket.policy.decode()
        shown = bucket.policy_ids and await self._principals.shown(
            text, bucket.policy_ids, bucket.owner
        )
        return bool(shown and json.loads(text) != json.loads(shown) == json.loads(policy))

    async def _find(self, name: str) -> BucketRecord | None:
        bucket = await self._store.registry.find(name)
        if bucket is None and not is_bucket_name(name):
            raise ValueError(
                "a bucket name has 3 to 63 lowercase letters, digits, hyphens or periods, and no reserved form"
            )
        if bucket and bucket.owner != self._store.root.identity.canonical_id:
            raise Conflict(f"the bucket {name} belongs to another account")
        return bucket

    def _blank(self, name: str) -> BucketRecord:
        root, now = self._store.root.identity, self._store.directory.now()
        return BucketRecord(
            BucketName(name), BucketId(b""), root.canonical_id, root.account_id, now, ""
        )

    def _parse(self, place: str, declared: schema.Bucket) -> dict[str, Any]:
        """Return the wanted value of each setting that the file controls. None removes one."""
        plan, new = self._plan, {}
        given = {key: value for key, value in asdict(declared).items() if value is not None}
        plan.declared[place], dropped = set(given), plan.owned.get(place, set()) - given.keys()
        plan.notes += [
            f"{place}.{key} has left the file, and stays as it is."
            for key in sorted(dropped & _KEPT)
        ]
        for key in filter((given.keys() | dropped - _KEPT).__contains__, SETTINGS):
            with plan.problems.at(f"{place}.{key}"):
                new[key] = None if given.get(key, {}) == {} else SETTINGS[key].parse(given[key])
        return new

    # --- the checks of the writes, made in advance

    async def _bind(self, bucket: BucketRecord, *, is_new: bool) -> tuple[tuple[str, str], ...]:
        """Return the IDs of the principals in a bucket's policy."""
        if not bucket.policy:
            return ()
        policy, block = (
            compile_bucket_policy(bucket.policy, bucket.name),
            bucket.public_access_block,
        )
        if is_new and require_supported(policy).is_public and block and block.block_public_policy:
            is_declared = "public_access_block" in self._plan.declared.get(
                f"buckets.{bucket.name}", ()
            )
            error = ValueError if is_declared else Conflict
            raise error("it is public, but public_access_block has BlockPublicPolicy")
        if self._plan.is_for_tests:
            return await self._bind_present(bucket, policy)
        try:
            return await self._principals.of(policy, bucket.owner)
        except MalformedPolicy as missing:
            raise Conflict(cause_of(missing)) from None

    async def _bind_present(
        self, bucket: BucketRecord, policy: Policy
    ) -> tuple[tuple[str, str], ...]:
        """Leave the missing principals unbound. They then match by name, so a test can still create them."""
        found: list[tuple[str, str]] = []
        for name in sorted(names_in(policy)):
            alone = replace(policy.statements[0], principals=frozenset({name}))
            try:
                found += await self._principals.of(
                    dataclasses.replace(policy, statements=(alone,)), bucket.owner
                )
            except MalformedPolicy:
                self._plan.notes.append(
                    f"The policy of the bucket {bucket.name} names {name}, which does not exist here."
                )
        return tuple(found)

    async def _check_versioning(self, stored: BucketRecord | None, new: dict[str, Any]) -> None:
        keys = ("versioning", *_NEED_VERSIONING)
        result = {
            key: stored and await read_setting(self._store, stored, key) for key in keys
        } | new
        for key in _NEED_VERSIONING:
            if result[key] and result["versioning"] != "Enabled":
                error = ValueError if {key, "versioning"} <= new.keys() else Conflict
                raise error(f'{key} needs versioning = "Enabled"')

    async def _check(self, bucket: BucketRecord, key: str, old: Any, new: Any) -> None:
        if key == "restore_window" and (new or 0) < (old or 0):
            running = await RestoreRecords(self._store.control).running()
            if any(run.bucket_id == bucket.bucket_id and run.ended is None for run, _ in running):
                raise ValueError(
                    "it cannot be shortened during a restore: wait for it, or cancel it"
                )
        elif key == "encryption" and new:
            await self._note_unknown_key(bucket.name, new.key_id)
        elif key == "object_lock" and not new:
            raise ValueError("object lock cannot be disabled")
        elif key in ("notification", "replication") and new:
            await self._check_targets(bucket.name, key, new.rules)
        elif key in _NEED_BUCKETS and new:
            find = self._find if key == "logging" else self._store.registry.find
            for name in (
                [new.target_bucket] if key == "logging" else [one.bucket for one in new.values()]
            ):
                if name not in self._buckets and not await find(name):
                    raise Conflict(f"it needs the bucket {name}: declare it in buckets")
        elif new and (kind := KINDS.get(key.replace("_controls", "Controls"))) and kind.validate:
            kind.validate(new, bucket)

    async def _note_unknown_key(self, bucket: str, key_id: str) -> None:
        """It is no error, because Vault may have the key, and a new store can get it only after its start."""
        known = {key.name for key in await self._store.keys.keys()}
        settings = self._store.keys.settings
        known |= {settings.kms_default_key, *settings.kms_keys}
        if not names_default_key(key_id) and key_name(key_id) not in known:
            self._plan.notes.append(
                f"Uploads to {bucket} fail unless the master key {key_id} exists. Create it with `objstore-node master-key add`."
            )

    async def _check_targets(self, bucket: str, key: str, rules: Any) -> None:
        for rule in rules:
            if key == "notification":
                target = await self._store.targets.resolve(name := rule.arn, bucket)
                fits = target and target.takes_events
            else:
                name, _, remote = rule.destination.partition("/")
                target = await self._store.targets.find(name)
                fits = (
                    target
                    and target.kind == "s3"
                    and target.allows(bucket)
                    and target.reaches(remote)
                )
                fits = fits or not rule.is_enabled
            if not fits:
                raise Conflict(
                    f"there is no target {name} that it may use: add one with `objstore-node target add`"
                )

    # --- writes

    def _add_steps(
        self, bucket: BucketRecord, fields: dict[str, Any], changed: dict[str, Any], *, is_new: bool
    ) -> None:
        steps, place = self._plan.steps, f"buckets.{bucket.name}"
        if is_new and any(isinstance(SETTINGS[key], Setting) for key in changed):
            # No object may miss its encryption or lock. A repeated run owns this policy, and removes it.
            self._plan.owned.setdefault(place, set()).add("policy")
            closed = fields | {"policy": _closing_policy(bucket.name)}
            steps.append(Step(Stage.CONFIGURE, place, partial(self._create, bucket, **closed)))
            is_new, bucket, fields = False, replace(bucket, **closed), {"policy": b""} | fields
        if is_new or replace(bucket, **fields) != bucket:
            write = self._create if is_new else self._update
            steps.append(Step(Stage.BUCKETS, place, partial(write, bucket, **fields)))
        for key, value in sorted(changed.items(), key=lambda item: item[1] == "Suspended"):
            if isinstance(row := SETTINGS[key], Setting):
                is_late = not value or value == "Suspended" or key in _NEED_BUCKETS
                stage = Stage.FINISH if is_late else Stage.CONFIGURE
                step = partial(self._write, bucket.name, row, value)
                steps.append(Step(stage, f"{place}.{key}", step))

    async def _create(self, blank: BucketRecord, **fields: Any) -> None:
        request = CreateBucketInput(blank.name, tags=fields.get("tags", ()))
        await self._store.buckets.create_bucket(self._store.call(blank), request, **fields)
        await self._update(blank, **fields)  # A client may have created it meanwhile.

    async def _update(self, planned: BucketRecord, **fields: Any) -> None:
        bucket = await self._current(planned.name)
        if replace(bucket, **fields) != bucket:
            await self._store.registry.update(bucket, **fields)

    async def _write(self, name: str, row: Setting, value: Any) -> None:
        await row.write(self._store, await self._current(name), value)

    async def _current(self, name: str) -> BucketRecord:
        if (bucket := await self._store.registry.find(name)) is None:
            raise NoSuchBucket(bucket_name=name)
        return bucket


def _as_json(key: str, value: Any) -> bytes:
    return json.dumps(show_settings({key: value}).get(key), sort_keys=True).encode()


def _from_json(key: str, text: bytes) -> Any:
    if (shown := json.loads(text)) is None:
        return None
    return SETTINGS[key].parse(getattr(msgspec.convert({key: shown}, schema.Bucket), key))


def _is_safeguard(bucket: str, key: str, value: Any) -> bool:
    """A policy that also allows something must go, because its removal may be a revocation."""
    if key != "policy":
        return key in _SAFEGUARDS
    statements = compile_bucket_policy(value, BucketName(bucket)).statements
    return value != _closing_policy(bucket) and not any(one.is_allow for one in statements)


def _closing_policy(bucket: str) -> bytes:
    arns = [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/*"]
    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": arns}
    return compact({"Id": "unfinished-setup", "Statement": denial}).encode()
