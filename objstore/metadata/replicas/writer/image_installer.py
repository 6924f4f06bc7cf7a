"""The target's side of replica image transfers: staging their rows, installing them, and deleting what they leave behind.

No transaction grows with the partition. Installing renumbers every row of the partition's queues, so an image with long queues
is installed in steps. The replica is offline meanwhile, and keeps its old buckets and log until the last step. A marker row lets
a restart continue.
"""

from __future__ import annotations

from enum import IntEnum
from typing import Any, Final

import apsw

from objstore.consensus import (
    HardState,
    Ready,
    ReplicaId,
    ReplicaImage,
    decode_membership,
    encode_membership,
)
from objstore.metadata.replicas.events import Stage
from objstore.metadata.replicas.log import ReplicaLog
from objstore.metadata.replicas.writer.applying import DamagedError
from objstore.metadata.sqlite import statements as sql
from objstore.metadata.sqlite.image_stage import ImageStage, doomed, staged
from objstore.metadata.sqlite.packed_records import PackingPermit
from objstore.metadata.sqlite.partition_rows import Removal, SliceDigest
from objstore.metadata.sqlite.row_buffer import InlineIds
from objstore.model.errors import InvariantError
from objstore.model.instant import Instant
from objstore.model.names import PartitionId

__all__ = ["ImageInstaller"]

QUEUE_ROWS_MAX: Final = 10_000
"""The length of a queue up to which an image is installed in one transaction."""
BATCHES_MAX: Final = 8
"""How many batches of rows one step deletes or renumbers."""
ABANDONED_MS: Final = 600_000
"""How long the rows of a transfer are kept after its last batch, if they are not installed."""
RESERVED_MS: Final = 15_000
"""How long after its last batch a transfer of several rounds keeps other senders from replacing it."""
_MARKERS: Final = -2_000_000
"""The marker of an installation in steps is the row of `partitions` with this number minus that of the partition."""


class _Phase(IntEnum):
    DELETING_OLD_QUEUES = 0
    MOVING_STAGED_QUEUES = 1


class ImageInstaller:
    """Receives images into one catalog file. Its writes become part of the caller's open transaction."""

    def __init__(
        self,
        connection: apsw.Connection,
        log: ReplicaLog,
        inline_ids: InlineIds,
        permit: PackingPermit | None,
    ) -> None:
        self._execute = connection.execute
        self._log = log
        self._stage = ImageStage(connection, inline_ids, permit)
        self._digests: dict[PartitionId, SliceDigest] = {}
        self._heard_at: dict[PartitionId, Instant] = {}
        self._long_senders: dict[PartitionId, ReplicaId] = {}
        """The sender of each transfer that has more than one round, which its first `Removal` shows."""
        self._leftovers = dict.fromkeys(self._stage.leftovers())
        """The hidden partition numbers whose rows must be deleted."""
        self._emptied: PartitionId | None = None
        self.installing: dict[PartitionId, tuple[ReplicaImage, HardState | None]] = {}
        """The images that are being installed in steps, each with the vote that came with it."""
        for marker in [number for number in self._leftovers if number <= _MARKERS]:
            partition = PartitionId(_MARKERS - marker)
            row: Any = self._execute(sql.SELECT_PARTITION, (marker,)).fetchone()
            if self.has_staged(partition, row[1]):
                image = ReplicaImage(row[1], row[0], decode_membership(row[4]))
                self.installing[partition] = (image, None)
                del self._leftovers[marker], self._leftovers[staged(partition)]

    # --- receiving

    def store(self, stage: Stage, now: Instant) -> None:
        """Store a batch of rows, or begin a transfer.

        A transfer can begin only when the rows of earlier ones are gone, so a file holds a partition at most twice.
        """
        partition = stage.partition
        if stage.piece is not None:
            self._stage.add(partition, stage.copy, stage.piece)
        elif partition not in self.installing and not self._is_reserved(stage, now):
            remaining = [n for n in (staged(partition), doomed(partition)) if self._purge(n)]
            self._leftovers |= dict.fromkeys(remaining)
            if not remaining:
                self._leftovers.pop(staged(partition), None)
                self._stage.begin(partition, stage.copy)

    def _is_reserved(self, stage: Stage, now: Instant) -> bool:
        """Return whether a former leader is still sending a long transfer, which a new leader must not start over."""
        heard_at, sender = self._heard_at.get(stage.partition), stage.copy[0]
        is_other = self._long_senders.get(stage.partition, sender) != sender
        return is_other and heard_at is not None and now - heard_at < RESERVED_MS

    def confirm(self, stage: Stage, now: Instant) -> None:
        """Tell the sender whether its batch was stored. Call this after the commit."""
        is_stored = self._stage.accepts(stage.partition, stage.copy)
        if is_stored:
            self._heard_at[stage.partition] = now
            if stage.piece is None:
                self._digests[stage.partition] = SliceDigest()
                self._long_senders.pop(stage.partition, None)
            else:
                self._digests[stage.partition].add(stage.piece)
            if isinstance(stage.piece, Removal):
                self._long_senders[stage.partition] = stage.copy[0]
        stage.done(is_stored)

    def digest(self, partition: PartitionId) -> bytes:
        """Return the digest of the batches that the partition's latest transfer has stored. Any thread may call this."""
        return self._digests.get(partition, SliceDigest()).value()

    # --- installing

    def has_staged(self, partition: PartitionId, index: int) -> bool:
        """Return whether all rows of the partition's image at that log index have arrived."""
        return self._stage.has_staged(partition, index)

    def defer(self, partition: PartitionId, image: ReplicaImage, vote: HardState | None) -> bool:
        """Return whether `clean_up` will install an image in steps. If so, the caller unloads the replica until it is done."""
        is_long = self._stage.has_long_queues(partition, QUEUE_ROWS_MAX)
        if not is_long or self._error(partition, image):
            return False
        self._stage.cancel(partition)
        self._heard_at.pop(partition, None)
        self.installing[partition] = (image, vote)
        return True

    def install(self, partition: PartitionId, image: ReplicaImage) -> None:
        """Install an image in one step. Raises `DamagedError`."""
        if cause := self._error(partition, image):
            raise DamagedError(partition, InvariantError(cause))
        self._stage.install(partition)
        self._heard_at.pop(partition, None)
        self._leftovers[doomed(partition)] = None

    def _error(self, partition: PartitionId, image: ReplicaImage) -> str:
        if not self.has_staged(partition, image.index):
            return "the replica image to install is missing"
        if self._stage.cursor_of(partition) >= image.index:
            return "the replica image to install is older than the replica"
        return ""

    # --- work in steps

    def has_cleanup(self, now: Instant) -> bool:
        """Cancel the transfers that their senders have abandoned, and return whether `clean_up` has work."""
        for partition in [p for p, at in self._heard_at.items() if now - at > ABANDONED_MS]:
            del self._heard_at[partition]
            self._stage.cancel(partition)
            self._leftovers[staged(partition)] = None
        return bool(self.installing or self._leftovers)

    def clean_up(self) -> None:
        """Do one step of an installation, or else delete some hidden rows. Call `cleaned_up` after the commit."""
        self._emptied = None
        if self.installing:
            self._continue(next(iter(self.installing)))
        elif self._leftovers and not self._purge(number := next(iter(self._leftovers))):
            self._emptied = number

    def cleaned_up(self) -> tuple[PartitionId, ReplicaImage] | None:
        """Record that the step was committed. If it finished an installation, return the partition and its image."""
        if self._emptied is not None:
            del self._leftovers[self._emptied]
        partition = next(iter(self.installing), None)
        if partition is None or self.has_staged(partition, self.installing[partition][0].index):
            return None
        self._leftovers[doomed(partition)] = None
        return partition, self.installing.pop(partition)[0]

    def _continue(self, partition: PartitionId) -> None:
        (image, vote), marker = self.installing[partition], _MARKERS - partition
        row: Any = self._execute(sql.SELECT_PARTITION, (marker,)).fetchone()
        phase = _Phase.DELETING_OLD_QUEUES if row is None else row[2]
        if row is None and vote is not None:
            # The vote's commit index refers to the image, which the log does not have yet.
            self._log.persist(partition, Ready(hard_state=HardState(vote.epoch, vote.leader, 0)))
        if phase == _Phase.DELETING_OLD_QUEUES:
            if not all(self._stage.purge_queues(partition) for _ in range(BATCHES_MAX)):
                phase = _Phase.MOVING_STAGED_QUEUES
        elif not all(self._stage.move_queues(partition) for _ in range(BATCHES_MAX)):
            self._stage.swap_buckets(partition)
            self._log.persist(partition, Ready(image=image))
            self._stage.purge(marker)
            return
        membership = encode_membership(image.membership)
        self._execute(
            sql.PUT_PARTITION, (marker, image.epoch, image.index, int(phase), 0, membership)
        )

    def _purge(self, number: PartitionId) -> bool:
        """Delete some rows of a hidden partition number. Return False once none are left."""
        return all(self._stage.purge(number) for _ in range(BATCHES_MAX))
