"""Copies of the manually made bucket settings and identities that a server's start has overwritten.

If a start applies a wrong file, the operator puts the previous file back. That file does not declare the manual values, so it
could not restore them by itself: a bucket would stay public, or a user would be removed together with the wrong file. A start
therefore saves each value that it overwrites, and the return of the previous file restores it.

`objstore-node apply` discards all copies. `docs/formats/control.md` describes them under `taken-over`.
"""

from __future__ import annotations

from functools import partial
from typing import Final

import msgspec

from objstore.iam.state.record_store import set_aside_key
from objstore.model.versioned import RecordCodec
from objstore.setup.plan import Plan, Stage, Step
from objstore.setup.store_services import StoreServices


class OverwrittenValue(msgspec.Struct, frozen=True, array_like=True):
    """The stored copy of one bucket setting or IAM record."""

    previous_file: str
    """The digest of the file that was applied before the start. Its return restores the value."""
    manual: bytes
    """The overwritten value: an encoded IAM record, or a bucket setting as JSON in the file's notation."""
    written: bytes = b""
    """The value that the start gave a bucket setting. If the setting has changed again since, it is not restored."""


_CODEC: Final = RecordCodec(OverwrittenValue, version=1)


class OverwrittenValues:
    """Reads the copies for one run, and adds the steps that save and discard them to its plan.

    A copy is named by its place in a file, such as `users.amy` or `buckets.logs.policy`.
    """

    def __init__(self, store: StoreServices, plan: Plan, previous_file_digest: str) -> None:
        """Prepare for one run. `previous_file_digest` is empty if the store has had no setup file."""
        self._control = store.control
        self._plan = plan
        self._previous_file_digest = previous_file_digest
        self._key_prefix = set_aside_key(store.root.identity.canonical_id, "taken-over", "")
        self.to_restore: dict[str, OverwrittenValue] = {}
        """The copies that wait for the return of this run's file, by place. `load` fills it."""

    async def load(self, file_digest: str) -> None:
        """Find the copies that the file with this digest restores, and plan to discard them at the end of the run.

        A run of `objstore-node apply` also discards all other copies.
        """
        for item in await self._control.list(self._key_prefix):
            place = item.key.removeprefix(self._key_prefix)
            copy = _CODEC.decode(item.value)
            is_restored = copy.previous_file == file_digest
            if is_restored:
                self.to_restore[place] = copy
            if is_restored or not self._plan.is_at_start:
                delete = partial(self._control.delete, item.key)
                self._plan.steps.append(Step(Stage.DISCARD, f"the copy of {place}", delete))

    def plan_copy(self, place: str, *, manual: bytes, written: bytes = b"") -> None:
        """If a server's start makes the run, add a step that saves the `manual` value before `written` replaces it."""
        if not self._plan.is_at_start:
            return
        if not self._previous_file_digest:
            return  # A store's first file has no predecessor that could return.
        if place in self.to_restore:
            return  # This run discards the copy of that place.
        copy = OverwrittenValue(
            previous_file=self._previous_file_digest, manual=manual, written=written
        )
        write = partial(self._control.put, self._key_prefix + place, _CODEC.encode(copy))
        self._plan.steps.append(Step(Stage.SET_ASIDE, f"the copy of {place}", write))
