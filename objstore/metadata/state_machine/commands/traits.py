"""The base class of catalog commands, which defines their traits."""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar, Final

import msgspec

from objstore.model.instant import Instant
from objstore.model.names import BucketId, DataId, ObjectKey, OpId
from objstore.model.objects import Extent

COMMAND_BYTES: Final = 512
"""Estimated size of a queued command, without inline data."""


class Command(msgspec.Struct, frozen=True, array_like=True, tag=True, kw_only=True):
    """Base class of all catalog commands, with the operation ID, the time and the bucket.

    The class variables and methods are the command's *traits*, which are never encoded. Read them instead of testing a command's
    type. `tests/tidy/test_command_traits.py` fails for a command that inherits a default by accident.
    """

    needs_space: ClassVar[bool] = False
    """Whether it adds data. If so, it is rejected on a nearly full drive, to leave space for deletes."""
    frees_space: ClassVar[bool] = False
    """Whether a full drive must accept it: it frees space, undoes a failed attempt to do so, or unblocks such a command."""
    changes_history: ClassVar[bool] = False
    """Whether it adds or deletes a version for a client. If so, it waits while a new snapshot holds writes."""
    fills_bucket: ClassVar[bool] = False
    """Whether it always adds content. If so, it is rejected while a DeleteBucket has fenced the partition."""

    op_id: OpId
    at: Instant
    """The time at which the gateway proposed the command. It does not determine the order of commands.

    A new version's Last-Modified is this time, but at least 1 ms after the Last-Modified of the key's previous version.
    """
    bucket_id: BucketId

    def object_keys(self) -> tuple[ObjectKey, ...]:
        """Return the key that it addresses, which selects the partition, and then any other keys that it deletes."""
        key = getattr(self, "key", None)
        return () if key is None else (key,)

    def new_extents(self) -> Sequence[Extent]:
        """Return the extents that it introduces. They count as referenced as soon as the command is logged."""
        return [new for _old, new in self.replaced_extents()]

    def replaced_extents(self) -> Sequence[tuple[DataId, Extent]]:
        """Return the new extents that are rewritten copies, each with the data ID of the extent that it replaces."""
        return ()

    def weight_bytes(self) -> int:
        """Return its estimated size with inline data, for the limits of queues and batches."""
        return COMMAND_BYTES

    def quota_bytes(self) -> int | None:
        """Return the bytes that it adds to the bucket's usage, or None if no quota applies to it."""
        return None

    def parts_visited(self) -> int:
        """Return the number of multipart parts that it lists, or `PARTS_MAX` if it aborts uploads of unknown length."""
        return 0
