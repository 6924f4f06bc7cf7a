"""One transfer of a partition's image, in rounds that each use one short read transaction.

A round first corrects the rows that were sent earlier and have changed since, and then sends further rows for `ROUND_S`. After
each round, the target has the sender's state of that moment for all keys sent so far. The round that reaches the last row
therefore completes an image at that round's log index, however long the whole transfer took.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from time import monotonic
from typing import Final

import apsw

from objstore.metadata.replicas.transfer.image_receiver import ImageReceiver
from objstore.metadata.sqlite.partition_rows import (
    PAUSE,
    CopyId,
    PartitionScan,
    Removal,
    Slice,
    SliceDigest,
    verify,
)
from objstore.metadata.sqlite.read_ahead import ReadAhead
from objstore.metadata.sqlite.row_changes import ChangedRows
from objstore.model.errors import Corrupt, DriveUnavailable, InvariantError
from objstore.model.names import PartitionId

__all__ = ["ImageTransfer", "SourceError", "TargetBusyError"]

ROUND_S: Final = 1.0


class SourceError(Exception):
    """The local catalog file is damaged or unreadable, so a partition's image cannot be read from it."""

    def __init__(self, cause: Exception) -> None:
        super().__init__(str(cause))
        self.cause = cause


class TargetBusyError(Exception):
    """The target is still receiving, installing or deleting another copy of the partition."""


class ImageTransfer:
    """The sender's state of one transfer. One thread at a time may call `send_round`."""

    def __init__(
        self,
        partition: PartitionId,
        copy: CopyId,
        find_receiver: Callable[[], ImageReceiver | None],
        ahead: ReadAhead,
    ) -> None:
        self.partition = partition
        self.copy = copy
        self.rounds = 0
        self.sent_rows = 0
        self.sent_at: float | None = None
        """The monotonic time at which the target last stored rows."""
        self.can_correct = True
        """False if the target runs a release that cannot remove rows. All rounds must then use the same read transaction."""
        self.was_reading_ahead = False
        """Whether the last round spent time on rows that later rounds will send."""
        self._find_receiver = find_receiver
        self._scan = PartitionScan(partition, ahead)
        self._digest = SliceDigest()

    def send_round(self, connection: apsw.Connection, changed: ChangedRows) -> bool:
        """Send one round from the connection's read transaction, and return whether the image is complete.

        `changed` has the rows that differ from the previous round's transaction. Raises `SourceError`, `TargetBusyError` or
        `ObjstoreError`.
        """
        self.rounds += 1
        if self.rounds == 1 and not self._receiver.stage(self.partition, self.copy, None):
            raise TargetBusyError
        for piece in _verified(self._scan.corrections(connection, changed)):
            self._send(piece)
        until, self.was_reading_ahead = monotonic() + ROUND_S, False
        for piece in _verified(self._scan.unread(connection)):
            if piece is PAUSE:
                self.was_reading_ahead = True
                if monotonic() < until:
                    continue
            self._send(piece)  # A pause tells the target that the transfer goes on.
            if monotonic() >= until and not self._scan.is_complete:
                if self.rounds == 1:
                    self.can_correct = self._receiver.can_remove(self.partition, self.copy)
                return False
        if self._receiver.digest(self.partition) != self._digest.value():
            raise InvariantError(
                "a received replica image does not match its checksum", partition=self.partition
            )
        return True

    @property
    def _receiver(self) -> ImageReceiver:
        receiver = self._find_receiver()
        if receiver is None:
            raise DriveUnavailable("the image's target replica is out of service")
        return receiver

    def _send(self, piece: Slice) -> None:
        """Send one batch, and wait until the receiver has written it, so that memory use is bounded."""
        self._digest.add(piece)
        if not self._receiver.stage(self.partition, self.copy, piece):
            raise DriveUnavailable("a newer replica image transfer replaced this one")
        self.sent_at = monotonic()
        if not isinstance(piece, Removal):
            self.sent_rows += len(piece.rows)


def _verified(pieces: Iterator[Slice]) -> Iterator[Slice]:
    """Verify the checksums of all rows, so that damage is never replicated."""
    try:
        for piece in pieces:
            if not isinstance(piece, Removal):
                verify(piece)
            yield piece
    except (Corrupt, apsw.Error) as error:
        raise SourceError(error) from error
