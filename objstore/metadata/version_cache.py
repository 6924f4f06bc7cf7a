"""A cache of recently read current versions. It is never stale, and its size is bounded in bytes.

The process that owns the files sees every commit. The keys that a commit changes are invalidated before it becomes visible, and
reads of those keys are not cached until it completes. So a hit always equals what a lookup in the file would return.

    reader   token = begin(...)   read the file   keep(token, what was found)
    writer   with changing(...): COMMIT

A read that overlaps a change may have seen either state, so its token is invalidated.

Eviction uses the CLOCK algorithm: it removes the oldest entry that has had no hit since it was last examined.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from threading import Lock
from typing import Final, NamedTuple

from objstore.metadata.catalog import VersionState
from objstore.metadata.state_machine.commands import (
    AbortIdleUpload,
    AbortUpload,
    ApplyLifecycle,
    Command,
    CompleteUpload,
    CreateUpload,
    DeleteKey,
    DeleteVersion,
    ForgetGarbage,
    MoveShards,
    PostponeDue,
    PutPart,
    PutVersion,
    RaiseFence,
    ReplaceExtent,
    RewrapKey,
    SetLegalHold,
    SetRetention,
    SetTags,
    TransitionVersion,
    UpdateAttributes,
    WalkBucket,
)
from objstore.model.limits import MIB
from objstore.model.names import BucketId, ObjectKey, PartitionId
from objstore.model.objects import InlineBody

__all__ = ["VERSION_CACHE_BYTES", "Read", "Touched", "VersionCache"]

VERSION_CACHE_BYTES: Final = 32 * MIB
"""What a server keeps."""
ENTRY_BYTES: Final = 1024
"""What a version weighs without its inline bytes."""

_WITH_KEY: Final = (
    ApplyLifecycle,
    TransitionVersion,
    DeleteKey,
    DeleteVersion,
    SetTags,
    SetRetention,
    SetLegalHold,
    CompleteUpload,
    MoveShards,
    ReplaceExtent,
    RewrapKey,
    UpdateAttributes,
)
_WITHOUT_VERSION: Final = (
    CreateUpload,
    PutPart,
    AbortUpload,
    ForgetGarbage,
    RaiseFence,
    WalkBucket,
    PostponeDue,
    AbortIdleUpload,
)

Where = tuple[BucketId, ObjectKey]
Touched = frozenset[Where | PartitionId]
"""What a commit changes; a partition stands for all keys in it."""


class Read(NamedTuple):
    """A look-up that is under way."""

    where: Where
    partition: PartitionId
    term: int


class _Kept:
    __slots__ = ("is_used", "state", "term", "weight")

    def __init__(self, term: int, state: VersionState) -> None:
        self.term = term
        self.state = state
        self.weight = _weight_of(state)
        self.is_used = False


class VersionCache:
    """Cached current versions by key. Call `find`, `begin` and `keep` on the event loop; changes may come from any thread."""

    def __init__(self, bytes_max: int) -> None:
        """Keep about so many bytes; 0 keeps nothing."""
        self._bytes_max = bytes_max
        self._lock = Lock()
        self._kept: OrderedDict[Where, _Kept] = OrderedDict()
        self._bytes = 0
        self._reads: dict[Where, Read] = {}
        self._terms: dict[PartitionId, int] = {}
        """Goes up when everything that is known of a partition is void."""
        self._changing: list[Touched] = []

    def find(
        self, partition: PartitionId, bucket_id: BucketId, key: ObjectKey
    ) -> VersionState | None:
        """Return what the file says of a key; None where it has to be asked."""
        where = (bucket_id, key)
        kept = self._kept.get(where)
        if kept is None or kept.term != self._terms.get(partition, 0):
            return None
        kept.is_used = True
        return kept.state

    def begin(self, partition: PartitionId, bucket_id: BucketId, key: ObjectKey) -> Read | None:
        """Announce a look-up in the file; None where its answer must not be kept."""
        where = (bucket_id, key)
        with self._lock:
            if not self._bytes_max or any(
                where in changed or partition in changed for changed in self._changing
            ):
                return None
            read = self._reads[where] = Read(where, partition, self._terms.get(partition, 0))
        return read

    def keep(self, read: Read, state: VersionState | None) -> None:
        """Keep what a look-up found, unless something happened meanwhile; None for one that found nothing out."""
        with self._lock:
            if self._reads.get(read.where) is not read:
                return
            del self._reads[read.where]
            if state is not None and read.term == self._terms.get(read.partition, 0):
                self._add(read.where, _Kept(read.term, state))

    @contextmanager
    def changing(self, changes: Iterable[tuple[PartitionId, Iterable[Command]]]) -> Iterator[None]:
        """Make known what a commit changes; it becomes visible inside this block."""
        touched = self.begin_change(changes)
        try:
            yield
        finally:
            self.end_change(touched)

    def begin_change(self, changes: Iterable[tuple[PartitionId, Iterable[Command]]]) -> Touched:
        """Drop what a commit changes, before it becomes visible; `end_change` takes the answer when it has."""
        if not self._bytes_max:
            return frozenset()
        touched = frozenset(
            thing
            for partition, commands in changes
            for command in commands
            for thing in _touched(partition, command)
        )
        if not touched:
            return touched
        with self._lock:
            self._changing.append(touched)
            for thing in touched:
                if isinstance(thing, tuple):
                    self._drop(thing)
                    self._reads.pop(thing, None)
                else:
                    self._terms[thing] = self._terms.get(thing, 0) + 1
        return touched

    def end_change(self, touched: Touched) -> None:
        """Let what was changed be kept again."""
        if touched:
            with self._lock:
                self._changing.remove(touched)

    def forget(self, partition: PartitionId) -> None:
        """Drop everything that is known of a partition: another file answers for it from now on."""
        with self._lock:
            self._terms[partition] = self._terms.get(partition, 0) + 1

    def _add(self, where: Where, kept: _Kept) -> None:
        self._drop(where)
        self._kept[where] = kept
        self._bytes += kept.weight
        while self._bytes > self._bytes_max:
            oldest, kept = next(iter(self._kept.items()))
            if kept.is_used:
                kept.is_used = False
                self._kept.move_to_end(oldest)
            else:
                self._drop(oldest)

    def _drop(self, where: Where) -> None:
        kept = self._kept.pop(where, None)
        if kept is not None:
            self._bytes -= kept.weight


def _touched(partition: PartitionId, command: Command) -> tuple[Where | PartitionId, ...]:
    """Return whose current version a command may change; the partition stands for all keys in it."""
    if isinstance(command, PutVersion):
        return ((command.bucket_id, command.version.key),)
    if isinstance(command, _WITH_KEY):
        return ((command.bucket_id, command.key),)
    return () if isinstance(command, _WITHOUT_VERSION) else (partition,)


def _weight_of(state: VersionState) -> int:
    version = state.version
    if version is None or not isinstance(version.body, InlineBody):
        return ENTRY_BYTES
    return ENTRY_BYTES + len(version.body.data)
