"""The data-loss check of a restore: finds the content that a copy or a deletion would destroy.

Without enabled versioning, a write replaces the key's null version. With a `NewerNoncurrentVersions` rule, a write makes
lifecycle delete an older version at once. Neither is a loss while the restore window or a snapshot keeps what is removed.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final

from msgspec.structs import replace

from objstore.metadata.catalog import Catalog
from objstore.model.errors import OperationAborted
from objstore.model.instant import Clock
from objstore.model.lifecycle.actions import Action, KeyRules, rules_for
from objstore.model.lifecycle.rules import Lifecycle
from objstore.model.names import NULL_VERSION, ObjectKey
from objstore.model.objects import BucketRecord, ObjectVersion, Versioning
from objstore.service.pitr.attributes import has_same_content
from objstore.service.pitr.snapshots import SnapshotKeepers

__all__ = ["LossCheck", "key_failure"]

_VERSIONS_MAX: Final = 102
"""The versions of a key that are examined. `NewerNoncurrentVersions` is at most 100."""
_REMEDY: Final = "Set a restore window first, or allow data loss."


def key_failure(code: str, message: str) -> OperationAborted:
    """Return an error that a restore lists under a code which S3 does not have."""
    return OperationAborted(message, restore_code=code)


@dataclass(frozen=True)
class LossCheck:
    """Checks the changes of one page of keys. `source` is the version to copy, or None for a deletion."""

    catalog: Catalog
    bucket: BucketRecord
    lifecycle: Lifecycle | None
    clock: Clock
    snapshots: SnapshotKeepers
    may_remove: bool
    """Whether the restore window keeps removed versions, or the requester allows their loss."""

    async def replaced(self, key: ObjectKey) -> ObjectVersion | None:
        """Return the object that a write to the key would remove. It need not be the current version."""
        found = await self.catalog.find(self.bucket, key, NULL_VERSION, with_data=False)
        version = found.version
        if found.versioning is Versioning.ENABLED or version is None or version.is_delete_marker:
            return None
        return version

    async def require_safe(self, key: ObjectKey, source: ObjectVersion | None) -> None:
        """Raise if the change would destroy content, or lifecycle would undo it at once."""
        rules = None if self.lifecycle is None else rules_for(self.lifecycle, key)
        if rules is not None and source is not None:
            self._require_unexpired(rules, source)
        if self.may_remove:
            return
        replaced = await self.replaced(key)
        if replaced is not None and not await self._has_other_copy(replaced, source):
            message = "Versioning is not enabled, so this would destroy the only copy of the key's null version."
            raise key_failure("WouldDestroyData", f"{message} {_REMEDY}")
        if rules is not None and rules.retained_counts:
            await self._require_retained(rules, key, source)

    def _require_unexpired(self, rules: KeyRules, source: ObjectVersion) -> None:
        now = self.clock.now()
        due = rules.expiration(replace(source, last_modified=now))
        if due is not None and due.at <= now:
            message = f"The lifecycle rule '{due.rule_id}' would expire the restored object at once. Disable the rule first."
            raise key_failure("WouldExpire", message)

    async def _has_other_copy(self, replaced: ObjectVersion, source: ObjectVersion | None) -> bool:
        if source is not None and has_same_content(source, replaced):
            return True
        if await self.snapshots.keeps(replaced):
            return True
        for row in await self._rows(replaced.key):
            if row[8] != NULL_VERSION and row[2] == replaced.etag:
                other = await self._object(row)
                if other is not None and has_same_content(other, replaced):
                    return True
        return False

    async def _require_retained(
        self, rules: KeyRules, key: ObjectKey, source: ObjectVersion | None
    ) -> None:
        """Examine the versions that the change moves past a rule's count."""
        rows, now = await self._rows(key), self.clock.now()
        state = await self.catalog.find(self.bucket, key, with_data=False)
        if state.versioning is not Versioning.ENABLED:
            # The new null version takes the place of the old one in the count of all older versions.
            rows = rows[: next((n for n, row in enumerate(rows) if row[8] == NULL_VERSION), None)]
        for newer in (count for count in rules.retained_counts if count < len(rows)):
            version = await self._object(rows[newer])
            if version is None or (source is not None and has_same_content(source, version)):
                continue
            if await self.snapshots.keeps(version):
                continue
            due = rules.noncurrent(version, rows[newer - 1][1] if newer else now, newer, now)
            if due is not None and due.action is Action.DELETE_NONCURRENT and due.at <= now:
                message = f"The lifecycle rule '{due.rule_id}' would then delete version {version.version_id} at once."
                raise key_failure("WouldDestroyData", f"{message} {_REMEDY}")

    async def _rows(self, key: ObjectKey) -> Sequence[tuple[Any, ...]]:
        """Return the newest versions and delete markers of a key, newest first."""
        page = await self.catalog.list_versions(
            self.bucket, prefix=key, delimiter=b"", after=(b"", None), limit=_VERSIONS_MAX
        )
        return [row for row in page.rows if row[0] == key]

    async def _object(self, row: tuple[Any, ...]) -> ObjectVersion | None:
        version = (await self.catalog.find(self.bucket, row[0], row[8], with_data=False)).version
        return None if version is None or version.is_delete_marker else version
