"""The write quorum of one block: a state machine that decides when the block is durable.

    running  -> durable   the write quorum of shards is on distinct drives, and enough survive the tolerated node losses
    running  -> lost      the stored and in-flight shards cannot reach that, and no handoff drive is left
    durable  -> settled   no write is in flight

Every shard is first sent to its primary drive. A drive that fails, or that times out while the block is not yet durable, is
replaced by a handoff drive on the node with the fewest shards of the block, preferably in the zone with the fewest. The quorum is
never lowered. `misplaced` reports shards that ended up on a handoff drive or nowhere, and `strays` reports copies that no record
will point to.

A drive that is known to be slow is treated like a failed one, until the block cannot become durable without it.

Pure: the driver (`objstore.replication.block_writer`) does the I/O and keeps the time.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

import msgspec

from objstore.model.errors import ObjstoreError, QuorumNotReached, StorageFull, check
from objstore.model.names import DriveId
from objstore.model.objects import Misplaced, Scheme
from objstore.replication.failure_domains import (
    Nodes,
    Zones,
    count_by_node,
    count_by_zone,
    is_safe,
    node_of,
)
from objstore.replication.scheme import write_quorum

__all__ = ["BlockWrite", "Send"]


class Send(msgspec.Struct, frozen=True):
    """The write of one shard to one drive."""

    shard: int
    drive: DriveId


class BlockWrite:
    """The state machine of one block write."""

    def __init__(
        self,
        scheme: Scheme,
        homes: Sequence[DriveId],
        spares: Sequence[DriveId],
        nodes: Nodes | None = None,
        zones: Zones | None = None,
        tolerance: int = 1,
    ) -> None:
        check(
            len(dict.fromkeys((*homes, *spares))) == len(homes) + len(spares),
            "a drive is named twice",
        )
        self._scheme = scheme
        self._tolerance = tolerance
        self._homes = tuple(homes[: scheme.width])
        self._spares = list(reversed(spares))
        self._nodes = nodes or {}
        self._zones = zones or {}
        self._held_back: list[Send] = []
        self._all_spares: list[DriveId] | None = None
        """Set while slow drives are avoided."""
        self._disowned: dict[Send, bool] = {}
        """Handoff writes that no longer count, and whether each is stored."""
        self._failed: list[DriveId] = []
        self._in_flight: dict[Send, None] = {}
        self._slow: set[Send] = set()
        self._stored: dict[int, list[DriveId]] = {}
        self._errors: list[ObjstoreError] = []
        self._is_lost: bool | None = None
        """Caches `is_lost`, which a successful shard write cannot change."""

    def start(self, avoided: Collection[DriveId] = ()) -> tuple[Send, ...]:
        """Return the first writes: each shard to its primary drive, or to a handoff drive if that is missing or `avoided`."""
        sends = [Send(shard, drive) for shard, drive in enumerate(self._homes)]
        if avoided:
            self._held_back = [send for send in sends if send.drive in avoided]
            sends = [send for send in sends if send.drive not in avoided]
            self._all_spares = self._spares
            self._spares = [drive for drive in self._spares if drive not in avoided]
        self._in_flight.update(dict.fromkeys(sends))
        self._is_lost = None
        held_back = (send.shard for send in self._held_back)
        for shard in (*held_back, *range(len(self._homes), self._scheme.width)):
            sends.extend(self._send_to_handoff(shard))
        return (*sends, *(self._use_avoided() if avoided and self.is_lost else ()))

    def on_stored(self, send: Send) -> None:
        if send in self._disowned:
            self._disowned[send] = True
            return
        self._in_flight.pop(send)
        self._stored.setdefault(send.shard, []).append(send.drive)

    def on_failed(self, send: Send, error: ObjstoreError) -> tuple[Send, ...]:
        """Record a failed shard write, and return the writes that replace it."""
        if self._disowned.pop(send, None) is not None:
            return ()
        self._in_flight.pop(send)
        self._is_lost = None
        self._errors.append(error)
        self._failed.append(send.drive)
        has_shard = send.shard in self._stored or self._is_in_flight(send.shard)
        if has_shard and not self.is_lost:
            return ()
        sends = self._send_to_handoff(send.shard)
        return (*sends, *self._use_avoided()) if self.is_lost else sends

    def on_slow(self) -> tuple[Send, ...]:
        """Return writes to handoff drives for the shards in flight, unless the block is already durable.

        With tolerance 2 each shard goes to two handoff drives, because one of them may be on a second silent node.
        """
        if self.is_durable:
            return ()
        self._slow = set(self._in_flight)
        owed = dict.fromkeys(send.shard for send in self._in_flight)
        return self._use_avoided() + tuple(
            send
            for _ in range(self._tolerance)
            for shard in owed
            if shard not in self._stored
            for send in self._send_to_handoff(shard)
        )

    @property
    def is_durable(self) -> bool:
        """Whether the block may be acknowledged."""
        recorded = {shard: [at] for shard in self._stored if (at := self._location(shard))}
        return is_safe(self._scheme, recorded, self._nodes, self._tolerance)

    @property
    def is_lost(self) -> bool:
        """Whether the block can no longer become durable."""
        if self.is_settled:
            return not self.is_durable
        if self._is_lost is None:
            possible = {shard: list(drives) for shard, drives in self._stored.items()}
            for send in self._in_flight:
                possible.setdefault(send.shard, []).append(send.drive)
            self._is_lost = not is_safe(self._scheme, possible, self._nodes, self._tolerance)
        return self._is_lost

    @property
    def is_settled(self) -> bool:
        return not self._in_flight

    def misplaced(self, block: int) -> tuple[Misplaced, ...]:
        """Return the shards that are not on their primary drives, as the extent records them."""
        drives = enumerate(map(self._location, range(self._scheme.width)))
        return tuple(Misplaced(block, n, d) for n, d in drives if d is None or d != self._home(n))

    def strays(self) -> tuple[Send, ...]:
        """Return the stored shards that the extent does not reference, which are duplicates on handoff drives."""
        return tuple(send for send in self.stored() if send.drive != self._location(send.shard))

    def wanted(self) -> tuple[Send, ...]:
        """Return the writes to keep: the recorded location of each shard, or its primary drive if it is not stored yet."""
        return tuple(
            Send(shard, drive)
            for shard in range(self._scheme.width)
            if (drive := self._location(shard) or self._home(shard)) is not None
        )

    def stored(self) -> tuple[Send, ...]:
        """Return all stored shards, which a failed write must remove."""
        counted = (Send(shard, drive) for shard, drives in self._stored.items() for drive in drives)
        return (*counted, *(send for send, is_stored in self._disowned.items() if is_stored))

    def failure(self) -> ObjstoreError:
        """Return a drive's own error if all failures were `StorageFull` or the block has one shard, else a quorum error."""
        if self._errors and all(isinstance(error, StorageFull) for error in self._errors):
            return self._errors[-1]
        if len(self._errors) == 1 and self._scheme.width == 1:
            return self._errors[0]
        return QuorumNotReached(
            "write quorum not reached: too few drives stored their shard",
            shards=len(self._stored),
            shards_needed=write_quorum(self._scheme, self._tolerance),
            reason=str(self._errors[-1]) if self._errors else "the drives did not respond in time",
        )

    def _home(self, shard: int) -> DriveId | None:
        return self._homes[shard] if shard < len(self._homes) else None

    def _location(self, shard: int) -> DriveId | None:
        drives = self._stored.get(shard)
        if not drives:
            return None
        home = self._home(shard)
        return home if home is not None and home in drives else drives[0]

    def _is_in_flight(self, shard: int) -> bool:
        return any(send.shard == shard for send in self._in_flight)

    def _use_avoided(self) -> tuple[Send, ...]:
        """Stop avoiding slow drives. The handoff drives are chosen again, because they may hold the wrong shards."""
        if self._all_spares is None:
            return ()
        self._spares = [drive for drive in self._all_spares if drive not in self._failed]
        self._all_spares = self._is_lost = None
        known = dict.fromkeys(self._in_flight, False) | dict.fromkeys(self.stored(), True)
        self._disowned = {
            send: known.pop(send) for send in [*known] if send.drive not in self._homes
        }
        self._stored = {send.shard: [send.drive] for send in known if known[send]}
        sends = [*self._held_back]
        self._in_flight = dict.fromkeys([*(send for send in known if not known[send]), *sends])
        for shard in range(self._scheme.width):
            if self._home(shard) in (None, *self._failed):
                sends += self._send_to_handoff(shard)
        return tuple(sends)

    def _send_to_handoff(self, shard: int) -> tuple[Send, ...]:
        if not self._spares:
            return ()
        send = Send(shard, self._take_handoff())
        self._in_flight[send] = self._is_lost = None
        if (is_stored := self._disowned.pop(send, None)) is None:
            return (send,)
        if is_stored:
            self.on_stored(send)
        return ()

    def _take_handoff(self) -> DriveId:
        """Take the handoff drive whose node has the fewest shards, then the fewest failures, then the least used zone.

        Nodes on which another shard adds no safety come last. Just before them come slow nodes that have stored nothing.
        """
        if not (self._nodes or self._zones):
            return self._spares.pop()
        stored = [drive for drives in self._stored.values() for drive in drives]
        in_flight = [send.drive for send in self._in_flight if send not in self._slow]
        slow = count_by_node((send.drive for send in self._slow), self._nodes)
        silent = slow.keys() - count_by_node(stored, self._nodes).keys()
        crowd = count_by_node((*stored, *in_flight), self._nodes)
        in_zone = count_by_zone((*stored, *in_flight), self._zones)
        failures = count_by_node(self._failed, self._nodes)

        useful = self._scheme.m if self._scheme.k > 1 else 1

        def burden(drive: DriveId) -> tuple[int, ...]:
            node = node_of(drive, self._nodes)
            silence = slow[node] if node in silent else 0
            load = crowd[node], failures[node], in_zone[self._zones.get(drive)]
            return crowd[node] >= useful, silence, *load

        spare = min(reversed(self._spares), key=burden)
        self._spares.remove(spare)
        return spare
