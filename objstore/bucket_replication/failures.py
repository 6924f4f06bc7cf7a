"""The list of versions and deletions that a destination has rejected, and the times of their retries. Pure."""

from __future__ import annotations

from typing import Final

from objstore.model.buckets.replication import Failure, Progress
from objstore.model.instant import Instant
from objstore.model.names import ObjectKey, VersionId

__all__ = [
    "RETRY_MS_MAX",
    "Name",
    "can_list_deletion",
    "forget_failure",
    "note_failure",
    "refusal_of",
]

Name = tuple[ObjectKey, VersionId]

RETRY_MS_MAX: Final = 300_000
_RETRY_MS_FIRST: Final = 1000
_RESCAN_MS: Final = 900_000
_FINAL_RESCAN_MS: Final = 86_400_000
"""If all unlisted failures are final, a scan only has to correct their number."""
_LISTED_MAX: Final = 25
_CAUSE_CHARS_MAX: Final = 300


def note_failure(
    progress: Progress,
    name: Name,
    cause: str,
    now: Instant,
    *,
    is_delete: bool,
    is_final: bool = False,
) -> None:
    """List a failure. If the list is full, a write leaves it and waits for a scan: the oldest, and a final one first."""
    before = _take(progress, name)
    since, attempts = (now, 1) if before is None else (before.since, before.attempts + 1)
    pause_ms = _RETRY_MS_FIRST << min(attempts - 1, 20)
    if before is not None and before.is_final and is_final:
        attempts, pause_ms = before.attempts, max(now - since, _RETRY_MS_FIRST)
    retry_at = Instant(now + min(pause_ms, RETRY_MS_MAX))
    cause = cause[:_CAUSE_CHARS_MAX].encode(errors="replace").decode()
    failures = progress.failures
    failures.append(Failure(*name, is_delete, cause, since, attempts, retry_at, is_final))
    if len(failures) > _LISTED_MAX:
        writes = (failure for failure in failures if not failure.is_delete)
        leaving = min(writes, key=lambda one: (not one.is_final, one.since), default=failures[-1])
        failures.remove(leaving)
        due = Instant(now + (_FINAL_RESCAN_MS if leaving.is_final else _RESCAN_MS))
        progress.rescan_at = min(progress.rescan_at, due) if progress.unlisted else due
        progress.unlisted += 1


def forget_failure(progress: Progress, name: Name, now: Instant) -> None:
    if progress.failures and _take(progress, name) and progress.rescan_at - now <= _RESCAN_MS:
        progress.rescan_at = Instant(0)  # The cause of the unlisted ones may be gone too.


def refusal_of(progress: Progress, name: Name) -> str:
    """Return the cause of a listed failure that is final, or an empty string."""
    final = (f for f in progress.failures if f.is_final and (f.key, f.version_id) == name)
    return next((failure.cause for failure in final), "")


def can_list_deletion(progress: Progress, name: Name) -> bool:
    listed = [(f.key, f.version_id) for f in progress.failures if f.is_delete]
    return len(listed) < _LISTED_MAX or name in listed


def _take(progress: Progress, name: Name) -> Failure | None:
    found = next((f for f in progress.failures if (f.key, f.version_id) == name), None)
    if found is not None:
        progress.failures.remove(found)
    return found
