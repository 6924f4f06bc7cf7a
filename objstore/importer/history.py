"""The version history that an import builds in a versioned bucket from a source without versioning. Pure.

The first copy of an object is a null version. Each later change becomes a version or delete marker whose ID contains its date.
Planning and verification see only the newest of these copies, as if it were the null version.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final, NamedTuple

from objstore.importer.records import NULL, Claim, Version

__all__ = ["KeyView", "history_id", "view_of"]

_HISTORY_ID: Final = re.compile(r"import\.([0-9]{25})")


def history_id(date: int) -> str:
    return f"import.{date:025}"


class KeyView(NamedTuple):
    """The destination's versions of one key."""

    present: list[Version]
    """Without superseded copies. The `source_id` of the null version is its real ID."""
    newest: Version | None
    """The newest copy of the source's null version, or the delete marker that followed it."""

    @property
    def has_history(self) -> bool:
        return self.newest is not None and self.newest.version_id != NULL

    @property
    def date_min(self) -> int:
        """The earliest date of a further copy."""
        return _date(self.newest) + 1 if self.newest and self.has_history else 1

    def stored_id(self, version: Version) -> str:
        """Return the ID of a version's present copy."""
        is_null = version.version_id == NULL
        return self.newest.version_id if self.newest and is_null else version.version_id

    def new_id(self, claim: Claim, claims: Sequence[Claim], *, keeps_history: bool) -> str:
        """Return the ID under which to write a version. `claims` are those of earlier passes."""
        if claim.version.version_id != NULL or self.newest is None:
            return claim.version.version_id
        is_repeated = [one.stored_mtime for one in claims] == [claim.stored_mtime]
        is_first = is_repeated and claim.covers(self.newest)  # It was interrupted.
        if self.has_history or (keeps_history and not is_first):
            return history_id(claim.stored_mtime)
        return NULL


def view_of(present: Sequence[Version], originals: Sequence[Version]) -> KeyView:
    """`originals` are the source's versions. Their IDs may come from an earlier import into the source."""
    taken = {version.version_id for version in originals}
    copies = {
        version.version_id: version
        for version in present
        if version.version_id == NULL
        or (version.version_id not in taken and _HISTORY_ID.fullmatch(version.version_id))
    }
    newest = max(copies.values(), key=lambda one: (one.is_latest, _date(one)), default=None)
    # A source whose versioning was suspended later can have a null delete marker of its own.
    is_marked = any(one.version_id == NULL and one.is_marker for one in originals)
    is_deleted = newest and newest.is_marker and newest.version_id != NULL and not is_marked
    shown = [
        version._replace(version_id=NULL) if version is newest else version
        for version in present
        if version.version_id not in copies or (version is newest and not is_deleted)
    ]
    return KeyView(shown, newest)


def _date(version: Version) -> int:
    """Listings have only whole seconds."""
    match = _HISTORY_ID.fullmatch(version.version_id)
    return int(match[1]) if match else version.mtime
