"""The manual settings and identities that a server's start has overwritten, kept for the return of the previous file.

That file does not declare them, so it could not restore them by itself. A wrong file would leave a bucket public, or take a
user away with it. `objstore-node apply` discards these items (`docs/formats/control.md`).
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
    """One bucket setting or IAM record."""

    previous_file: str
    """The digest of the file that was applied before."""
    manual: bytes
    """An IAM record, or a bucket setting as JSON in the file's notation."""
    written: bytes = b""
    """The value that the start gave a bucket setting. A later manual change is not undone."""


_CODEC: Final = RecordCodec(OverwrittenValue, version=1)


class OverwrittenValues:
    """The stored items of one run. Their names are places in a file, such as `users.amy` or `buckets.logs.policy`."""

    def __init__(self, store: StoreServices, plan: Plan, previous_file: str) -> None:
        self._control, self._plan, self._previous_file = store.control, plan, previous_file
        self._key = partial(set_aside_key, store.root.identity.canonical_id, "taken-over")
        self.ending: dict[str, OverwrittenValue] = {}
        """The takeovers that followed this run's file, and that the run undoes."""

    async def read(self, file: str) -> None:
        """`file` is the digest of this run's file."""
        for item in await self._control.list(self._key("")):
            place, takeover = item.key.removeprefix(self._key("")), _CODEC.decode(item.value)
            if takeover.previous_file == file:
                self.ending[place] = takeover
            if place in self.ending or not self._plan.is_unattended:
                discard = partial(self._control.delete, item.key)
                self._plan.steps.append(Step(Stage.DISCARD, f"the copy of {place}", discard))

    def add(self, place: str, manual: bytes, written: bytes = b"") -> None:
        """A store's first file has no predecessor that could return."""
        if self._plan.is_unattended and self._previous_file and place not in self.ending:
            value = _CODEC.encode(OverwrittenValue(self._previous_file, manual, written))
            write = partial(self._control.put, self._key(place), value)
            self._plan.steps.append(Step(Stage.SET_ASIDE, f"the copy of {place}", write))
