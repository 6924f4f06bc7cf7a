"""The decision of what to do with one key, from the source's versions, the destination's versions and the journal. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from enum import Enum, auto
from itertools import groupby, takewhile
from operator import attrgetter
from typing import Final, NamedTuple

from objstore.importer.records import NULL, Attributes, Claim, Version

__all__ = ["OVERWRITE_HINT", "Action", "Step", "plan_key"]

OVERWRITE_HINT: Final = "; --overwrite imports the source's version"
_REMOVED: Final = "it was imported, and then deleted at the destination" + OVERWRITE_HINT
_REPLACES: Final = (
    "the destination has another object that this import did not write" + OVERWRITE_HINT
)
_HIDES: Final = "it would hide a version that this import did not write" + OVERWRITE_HINT


class Action(Enum):
    """What to do with one version."""

    COPY = auto()
    KEEP = auto()
    """The destination seems to have it. Unless the claim is done, only a comparison can tell."""
    DELETE = auto()
    """The importer wrote it, and the source no longer lists it."""
    FORGET = auto()
    """The source no longer lists it, and the destination does not have it."""
    CONFLICT = auto()


class Step(NamedTuple):
    """An action on a version. `reason` explains a conflict."""

    action: Action
    claim: Claim
    reason: str = ""


def plan_key(
    listed: Sequence[Version],
    present: Sequence[Version],
    claims: Sequence[Claim],
    *,
    date_max: int,
    date_min: int = 1,
    overwrite: bool = False,
) -> Iterator[Step]:
    """Yield the steps in order. `listed` is oldest first, and dates are limited to `date_max`.

    A null version is dated `date_min` or later.
    """
    there = {version.version_id: version for version in present}
    by_id: dict[str, list[Claim]] = {}
    for claim in claims:
        by_id.setdefault(claim.version.version_id, []).append(claim)
    wanted = {version.version_id: version for version in listed}
    foreign = [
        version.mtime
        for version in present
        if version.is_latest
        and not any(claim.covers(version) for claim in by_id.get(version.version_id, ()))
        and not _resembles(wanted.get(version.version_id), version)
    ]
    # The destination orders versions by date, so each date must exceed the previous one.
    earliest, hidden_from = 1, min(foreign, default=None)
    late = _late_dates(listed, there.keys(), by_id.keys())
    for version in listed:
        date = max(min(late.get(version.version_id, version.mtime), date_max), earliest)
        if version.version_id == NULL:
            date = max(date, date_min)
        own = by_id.get(version.version_id, [])
        step = _step(version, date, there.get(version.version_id), own, overwrite=overwrite)
        date = step.claim.stored_mtime
        hides = hidden_from is not None and date >= hidden_from
        if step.action is Action.COPY and hides and not overwrite:
            step = Step(Action.CONFLICT, step.claim, _HIDES)
        earliest = max(earliest, date + 1)
        yield step
    for version_id in by_id.keys() - wanted.keys():
        found = there.get(version_id)
        covering = [claim for claim in by_id[version_id] if found and claim.covers(found)]
        if found and covering:
            yield Step(Action.DELETE, covering[-1]._replace(stored_etag=found.etag))
        else:
            yield Step(Action.FORGET, by_id[version_id][-1])


def _late_dates(
    listed: Sequence[Version], present: Collection[str], claimed: Collection[str]
) -> dict[str, int]:
    """Return dates at the end of their second for the missing versions that follow its last present one. The keys are IDs.

    A source may list whole seconds, while a version that the importer did not write has its exact date at the destination.
    """
    dates: dict[str, int] = {}
    for mtime, group in groupby(listed, key=attrgetter("mtime")):
        ids = [version.version_id for version in group]
        missing = list(takewhile(lambda one: one not in present, reversed(ids)))
        if mtime % 1000 == 0 and any(one in present and one not in claimed for one in ids):
            dates |= {one: max(mtime, mtime + 999 - back) for back, one in enumerate(missing)}
    return dates


def _resembles(version: Version | None, present: Version) -> bool:
    """Return whether the destination's version looks like a copy of the source's in the listings."""
    return version is not None and Claim(version, version.mtime, version.etag).covers(present)


def _step(
    version: Version, date: int, present: Version | None, claims: list[Claim], *, overwrite: bool
) -> Step:
    exact = next((c for c in reversed(claims) if c.version.identity == version.identity), None)
    if exact and not exact.is_done and exact.version.source_id != version.source_id:
        exact = None  # The file may have changed since that attempt.
    new = Claim(version, date, version.etag, Attributes(version.tags or "", version.lock or ""))
    claim = exact._replace(version=version) if exact else new
    if present is None:
        if claim.is_done and not overwrite:
            return Step(Action.CONFLICT, claim, _REMOVED)
        return Step(Action.COPY, claim._replace(is_done=False))
    is_own = any(one.covers(present) for one in claims)
    if claim.is_done and claim.covers(present):
        return Step(Action.KEEP, claim)
    if _resembles(version, present) and (version.version_id != NULL or not is_own):
        if exact is None:  # Without a record, differing tags and locks count as a client's.
            tags = version.tags if version.tags == present.tags else ""
            claim = new._replace(attributes=Attributes(tags or ""))
        return Step(Action.KEEP, claim._replace(stored_etag=present.etag))
    if version.version_id != NULL:
        return Step(Action.KEEP, claim._replace(is_done=False))
    if not is_own and not overwrite:
        return Step(Action.CONFLICT, claim, _REPLACES)
    # Only a later date replaces a null version.
    replaced = [one.stored_mtime for one in claims if one is not exact]
    after = max(replaced, default=0) if is_own else present.mtime + 999
    date = max(claim.stored_mtime, after + 1)
    return Step(Action.COPY, new._replace(stored_mtime=date))
