"""Creation of destination buckets, and the decision when a bucket configuration is imported."""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from objstore.config.minio.classification import Effect, rule_for
from objstore.importer.bucket_policy import denials_of
from objstore.importer.bucket_settings import LOCK_ENABLED, read_setting, translated_setting
from objstore.importer.bucket_sharing import first_expiry, first_exposed_key, first_other_key
from objstore.importer.journal import Journal
from objstore.importer.options import ImportOptions, MinioDrives
from objstore.importer.records import BucketSource, ItemError, Setting
from objstore.importer.remote import RemoteBucket
from objstore.importer.report import Report, display_text
from objstore.importer.retry import Retry, is_outage
from objstore.model.errors import ObjstoreError
from objstore.model.instant import Clock
from objstore.model.names import is_bucket_name
from objstore.outbound.errors import OutboundError
from objstore.outbound.s3 import content_md5
from objstore.policy.document import ANONYMOUS_SID
from objstore.s3.configurations.lifecycle import MINIMUM_SIZE_HEADER
from objstore.s3.objects.merge import LEGACY_NAME_HEADER
from objstore.s3.syntax.xml import document, tag

__all__ = ["BucketSetup", "inspect_bucket"]

_MANUAL: Final = ("notification", "replication", "logging", "requestPayment")
"""These refer to targets or accounts of the source's environment. A running source also still sends its own events."""
_AFTER_OBJECTS: Final = (
    *("object-lock", "lifecycle", "ownershipControls", "publicAccessBlock", "policy"),
    *("cors", "tagging", "website", *_MANUAL),
)
"""Default retention would also lock older versions, and lifecycle rules would act on incomplete histories."""
_DEFAULTS: Final = ("encryption", "ownershipControls", "publicAccessBlock")
"""A new bucket can already have these."""
_EMPTY: Final = {
    "object-lock": LOCK_ENABLED,
    "notification": document("NotificationConfiguration", ""),
    "quota": document("QuotaConfiguration", ""),
}
"""These are removed with a PUT."""
_WITHDRAWN: Final = "withdrawn"
_VERSIONING_OPTIONS: Final = {
    r"<ExcludedPrefixes>\s*<Prefix>([^<]*)": "the excluded prefix {} is not imported, so overwrites there keep versions",
    r"<ExcludeFolders>true": "ExcludeFolders is not imported, so folder objects keep versions",
    r"(?i)<MfaDelete>Enabled": "MFA delete is not imported, so deleting a version needs no second factor",
}


async def inspect_bucket(bucket: BucketSource) -> str:
    """Read whether a bucket has versioning and object lock, and return its server's name. A denied read leaves them unknown."""
    versioning = await bucket.document("versioning")
    state = (
        re.search(rb">(Enabled|Suspended)</(?:\w+:)?Status>", versioning.body)
        if versioning
        else None
    )
    bucket.versioning = state[1].decode() if state else None if versioning is None else ""
    lock = await bucket.document("object-lock")
    bucket.is_locked = lock is None or b">Enabled</ObjectLockEnabled>" in lock.body
    return versioning.server if versioning else ""


@dataclass(slots=True)
class BucketSetup:
    """Configures one destination bucket in one pass. A dry run reports the same findings, and writes nothing.

    The journal's note on a configuration has the digest of what was imported, and then those that the destination may have as a
    result. Any other configuration at the destination is its own, and is kept.
    """

    source: BucketSource | None
    destination: RemoteBucket
    journal: Journal
    report: Report
    retry: Retry
    options: ImportOptions
    clock: Clock
    _exists: bool = True
    _other_key: bytes | None = None
    _translations: dict[str, Setting | None] = field(default_factory=dict)

    async def create(self) -> None:
        self.journal.forget_bucket(self.destination.name)
        self._set_note("created", "yes")
        await self._send("PUT", "", Setting())
        self.destination.versioning, self.destination.is_locked = "", False

    async def before_objects(self, *, exists: bool) -> None:
        """Prepare the bucket for the queued keys. Raises `ItemError` if they must not be copied."""
        self._exists = exists
        self._check_policy(*await self._withdraw_if_outdated("policy"))
        self._check_lifecycle(*await self._withdraw_if_outdated("lifecycle"))
        if self.source is not None:
            await self._copy_versioning(self.source)
            await self._enable_lock(self.source)
        await self._copy_all(("encryption",))
        if self.options.is_in_place:
            # Those of an earlier attempt would reject, announce or expire the remaining objects.
            for name in filter(self._note, ("quota", "notification", "lifecycle")):
                await self._write(name, Setting())

    async def after_objects(self) -> None:
        self._other_key = self._other_key or None  # Clients may have written during the copy.
        self._translations = {name: one for name, one in self._translations.items() if not one}
        await self._copy_all(_AFTER_OBJECTS)
        await self._copy_all(("quota",) if self.report.is_from_minio else ())

    async def _withdraw_if_outdated(self, name: str) -> tuple[bytes, bytes]:
        """Remove imported rules or grants that the source has changed, so that they do not apply to the objects of this pass.

        Returns the configuration that stays in force at the destination, and that of the source.
        """
        present = await self._present(name)
        if not present.body:
            return b"", b""
        wanted = await self._wanted(name)
        copied, *written = self._note(name).split(" ")
        is_own = _digest(present) in written or self.options.overwrite
        is_current = wanted is not None and _digest(wanted) in (copied, _digest(present))
        body = present.body
        if self._configures and copied and is_own and not is_current:
            body = denials_of(body) if name == "policy" else b""
            self._set_note(name, f"{_WITHDRAWN} {_digest(present)} {_digest(Setting(body))}")
            if body != present.body:
                await self._write(name, Setting(body))
        return body, wanted.body if wanted else b""

    def _check_policy(self, present: bytes, wanted: bytes) -> None:
        bucket = self.destination.name
        key = present not in (b"", wanted) and first_exposed_key(
            bucket, self.journal, present, wanted
        )
        if not key:
            return
        if ANONYMOUS_SID.encode() in present and not (
            self._note("policy") or self.options.force_configuration
        ):
            raise ItemError(
                f"nothing is copied, because the bucket policy from another import would make {display_text(key)} public; "
                "change the policy, choose another bucket, or add --force-configuration"
            )
        self._warn(
            f"the destination's own policy makes imported objects public, such as {display_text(key)}"
        )

    def _check_lifecycle(self, present: bytes, wanted: bytes) -> None:
        """Report rules that expire queued keys. A failure is repeated in later passes, until the rules change."""
        note = f"due/{_digest(Setting(present))}"
        failure = self._note(note)
        if expiry := first_expiry(self.destination.name, self.journal, present, wanted):
            time, key, rule = expiry
            reason = f"the destination's lifecycle rule {rule} expires imported objects, such as {display_text(key)}"
            if time > self.clock.now() or self.options.force_configuration:
                self._warn(reason)
            else:
                failure = f"{reason}, which is already due; keep the source, and change the rule"
                self._set_note(note, failure)
        if failure and not self.options.force_configuration:
            self._fail(failure)

    async def _copy_versioning(self, source: BucketSource) -> None:
        destination = self.destination
        found = await source.document("versioning") if source.versioning else None
        for pattern, warning in _VERSIONING_OPTIONS.items():
            for value in re.findall(pattern, display_text(found.body) if found else ""):
                self._warn(f"its versioning configuration: {warning.format(value)}")
        wanted = source.versioning or (
            "Enabled" if self.journal.has_version_ids(destination.name) else ""
        )
        if wanted in ("", destination.versioning):
            return
        if destination.versioning and self._note("versioning") != destination.versioning:
            self._warn(f"the destination keeps its own versioning state, {destination.versioning}")
            return
        if obstacle := await self._obstacle():
            if destination.versioning == "Enabled":
                self._warn(f"versioning is not suspended, because {obstacle}")
                return
            self._warn(
                f"versioning becomes {wanted} also for the bucket's other objects, to store the source's versions"
            )
        await self._write(
            "versioning", Setting(document("VersioningConfiguration", tag("Status", wanted)))
        )
        self._set_note("versioning", wanted)
        if not self.options.dry_run:
            destination.versioning = wanted

    async def _enable_lock(self, source: BucketSource) -> None:
        if not source.is_locked or self.destination.is_locked:
            return
        # `is_locked` is also true if it is unknown, and object lock cannot be disabled again.
        found = await source.document("object-lock")
        if not (found and found.body):
            return
        if obstacle := await self._obstacle():
            self._fail(f"object lock is not enabled, because {obstacle}")
            return
        await self._write("object-lock", Setting())
        self.destination.is_locked = not self.options.dry_run

    @property
    def _configures(self) -> bool:
        is_available = self.source is not None and self.source.has_configuration
        return is_available and not self.options.no_configuration

    async def _copy_all(self, names: tuple[str, ...]) -> None:
        for name in names if self._configures else ():
            wanted = await self._wanted(name)
            if wanted is None:
                continue
            if self.options.is_in_place and b"aws:sourceip" in wanted.body.lower():
                self._warn(
                    "its policy tests addresses; behind a proxy, set OBJSTORE_TRUSTED_PROXIES"
                )
            for warning in wanted.warnings:
                self._warn(f"its {name} configuration: {warning}")
            try:
                await self._copy(name, wanted)
            except OutboundError as error:
                self._reject(name, error)

    async def _copy(self, name: str, wanted: Setting) -> None:
        copied, *written = self._note(name).split(" ")
        if _digest(wanted) == copied and not (copied and await self._is_undone(name, written)):
            return
        rule, is_stopped = rule_for(f"bucket {name}"), isinstance(self.options.source, MinioDrives)
        if name in _MANUAL and not (is_stopped and rule.effect is Effect.CARRIED):
            self._warn(
                f"its {name} configuration is not imported: it refers to the source's environment; set it up again"
            )
            return
        present = await self._present(name)
        if _content(present) != _content(wanted):
            is_default = not copied and name in _DEFAULTS and self._note("created")
            protects = wanted.body and (
                name == "object-lock" or (name == "policy" and denials_of(wanted.body))
            )
            tell = self._fail if protects else self._warn
            if _digest(present) not in (written or [""]) and not (
                is_default or self.options.overwrite
            ):
                tell(
                    f"the destination keeps its own {name} configuration; --overwrite replaces it"
                    if present.body
                    else f"its imported {name} configuration is gone from the destination; --overwrite restores it"
                )
                return
            if obstacle := await self._obstacle() or self._gap(name, wanted):
                earlier = "; the earlier import of it is withdrawn" if copied == _WITHDRAWN else ""
                tell(f"its {name} configuration is not imported, because {obstacle}{earlier}")
                return
            await self._write(name, wanted)
            present = await self._present(name)
        self._set_note(name, f"{_digest(wanted)} {_digest(present)}")

    async def _is_undone(self, name: str, written: list[str]) -> bool:
        """Return whether the destination has lost an imported configuration. An edited one counts only with --overwrite."""
        present = _digest(await self._present(name))
        return present not in written and (not present or self.options.overwrite)

    async def _wanted(self, name: str) -> Setting | None:
        """Return the source's configuration in translation, or None if it is unavailable, which is reported once."""
        if self.source is not None and name not in self._translations:
            self._translations[name] = None
            try:
                self._translations[name] = await translated_setting(
                    self.source, self.destination, name, self.retry
                )
            except (OutboundError, ItemError, ObjstoreError) as error:
                self._reject(name, error)
            else:
                if self._translations[name] is None and self._configures:
                    self._warn(
                        f"its {name} configuration is not imported: the source denies access to it"
                    )
        return self._translations.get(name)

    def _reject(self, name: str, error: Exception) -> None:
        if is_outage(error):
            raise error
        if self._configures:
            effect = (
                ", so neither its Allow nor its Deny statements apply" if name == "policy" else ""
            )
            reason = f"its {name} configuration is not imported{effect}: {error}"
            self.report.fail_setting(self.destination.name, reason)

    async def _present(self, name: str) -> Setting:
        found = await read_setting(self.destination, name) if self._exists else None
        return found or Setting()

    def _gap(self, name: str, wanted: Setting) -> str:
        """If a key's newest version has failed, a rule may expire the previous one. That delete marker would hide both."""
        options, bucket = self.options, self.destination
        if not (
            name == "lifecycle"
            and wanted.body
            and bucket.versioning
            and bucket.name in self.report.incomplete
        ):
            return ""
        cause = "it could hide the versions that have failed"
        if options.is_in_place:
            return "" if options.accepts_failures else cause
        return (
            ""
            if options.force_configuration
            else f"{cause}; import them, or add --force-configuration"
        )

    async def _obstacle(self) -> str:
        """Return why the bucket's configuration must not change, or the empty string."""
        if self.options.force_configuration or not self._exists:
            return ""
        if self._other_key is None:
            self._other_key = await first_other_key(self.destination, self.journal, self.retry)
        key = display_text(self._other_key)
        return (
            key
            and f"the destination holds other objects, such as {key}; --force-configuration applies it to them too"
        )

    async def _write(self, name: str, setting: Setting) -> None:
        setting = setting if setting.body else Setting(_EMPTY.get(name, b""))
        await self._send("PUT" if setting.body else "DELETE", name, setting)

    async def _send(self, method: str, name: str, setting: Setting) -> None:
        if self.options.dry_run:
            return
        headers = content_md5(setting.body)
        if (
            not (name or is_bucket_name(self.destination.name))
            and self.source
            and self.source.name == self.destination.name
        ):
            headers[LEGACY_NAME_HEADER] = "true"
        if setting.minimum_size:
            headers[MINIMUM_SIZE_HEADER] = setting.minimum_size
        request = partial(self.destination.client.request, method, self.destination.name)
        query = {name: ""} if name else {}
        await self.retry(partial(request, query=query, headers=headers, body=setting.body))

    def _note(self, name: str) -> str:
        return (self._exists and self.journal.note(f"bucket/{self.destination.name}/{name}")) or ""

    def _set_note(self, name: str, value: str) -> None:
        if not self.options.dry_run:
            self.journal.set_note(f"bucket/{self.destination.name}/{name}", value)

    def _warn(self, reason: str) -> None:
        self.report.warn(self.destination.name, b"", reason)

    def _fail(self, reason: str) -> None:
        self.report.fail(self.destination.name, b"", reason)


def _digest(setting: Setting) -> str:
    content = setting.body + setting.minimum_size.encode()
    return hashlib.sha256(content).hexdigest() if setting.body else ""


def _content(setting: Setting) -> tuple[bytes, str]:
    """MinIO omits the XML declaration, so the import of another prefix would not recognize its configurations."""
    return re.sub(rb"\A<\?xml[^>]*>\s*", b"", setting.body), setting.minimum_size
