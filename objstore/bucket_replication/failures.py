"""The list of versions and deletions that a destination has rejected, and the times of their retries. Pure."""

from __future__ import annotations

from typing import Final

from objstore.model.bucket_replication import Failure, Progress
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey, VersionId

__all__ = ["RETRY_MS_MAX", "Name", "can_list_deletion", "forget_failure", "note_failure"]

Name = tuple[ObjectKey, VersionId]

RETRY_MS_MAX: Final = 300_000
_RETRY_MS_FIRST: Final = 1000
_RESCAN_MS: Final = 900_000
_LISTED_MAX: Final = 25
_CAUSE_CHARS_MAX: Final = 300


def note_failure(
    progress: Progress, name: Name, cause: str, now: Instant, *, is_delete: bool
) -> None:
    """List a failure. If the list is full, the oldest write leaves it and waits for a scan."""
    before = _take(progress, name)
    since, attempts = (now, 1) if before is None else (before.since, before.attempts + 1)
    retry_at = Instant(now + min(_RETRY_MS_FIRST << min(attempts - 1, 20), RETRY_MS_MAX))
    cause = cause[:_CAUSE_CHARS_MAX].encode(errors="replace").decode()
    failures = progress.failures
    failures.append(Failure(*name, is_delete, cause, since, attempts, retry_at))
    if len(failures) > _LISTED_MAX:
        writes = (failure for failure in failures if not failure.is_delete)
        failures.remove(min(writes, key=lambda failure: failure.since, default=failures[-1]))
        if not progress.unlisted:
            progress.rescan_at = Instant(now + _RESCAN_MS)
        progress.unlisted += 1


def forget_failure(progress: Progress, name: Name) -> None:
    if progress.failures and _take(progress, name):
        progress.rescan_at = Instant(0)  # The cause of the unlisted ones may be gone too.


def can_list_deletion(progress: Progress, name: Name) -> bool:
    listed = [(f.key, f.version_id) for f in progress.failures if f.is_delete]
    return len(listed) < _LISTED_MAX or name in listed


def _take(progress: Progress, name: Name) -> Failure | None:
    found = next((f for f in progress.failures if (f.key, f.version_id) == name), None)
    if found is not None:
        progress.failures.remove(found)
    return found
