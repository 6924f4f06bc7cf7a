"""Block repair: restores one block to full redundancy.

Order: verify every shard at its recorded location -> read k good shards in full -> rebuild the others -> verify the block
checksum -> write each shard to its primary drive, or to a handoff drive if that fails -> verify it there -> return the locations
to record.

Repair deletes nothing. When a shard returns to its primary drive, the sweep removes the handoff copy after the record has
changed. If fewer than k shards are intact, the block is salvaged chunk by chunk, because the damage of each shard is usually in a
different place. If that fails too, nothing is written, and the damaged data is kept for an operator.

A drive rebuild and a shard migration know which shards to write, so they first try a fast path. It reads the headers of those
shards and the data of k sources, or of the one shard that moves. If anything is damaged, the full repair follows.

A drive rebuild changes no records: each shard is written to its recorded drive only, even if that is a handoff drive. It reads
the sources of a block once for all drives that are being rebuilt. Like an upload, it does not read them back.

The reads and writes of concurrent repairs reach each drive in batches (`drive_batches`).

When a rebuilt shard takes the name of a damaged file, the drive moves that file to quarantine. Each name of shared data is
repaired separately, and the drive joins them in one file again (`objstore.storage.origins`).
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterator
from contextlib import suppress
from functools import partial
from typing import Final

import xxhash

from objstore.model.errors import (
    Corrupt,
    CorruptShard,
    DriveUnavailable,
    ObjstoreError,
    ShardMissing,
    Unavailable,
    UnknownFormat,
    UnreadableData,
)
from objstore.model.names import DriveId
from objstore.model.objects import Extent, Misplaced
from objstore.replication.block_reader import absent_shard_error
from objstore.replication.drive_batches import DriveBatches
from objstore.replication.erasure_coding import in_coding_thread, rebuild, shard_bytes
from objstore.replication.failure_domains import count_by_node, count_by_zone, is_safe, node_of
from objstore.replication.hedged_read import Sources, read_enough
from objstore.replication.locations import (
    Drives,
    ShardLocations,
    block_id,
    handoff_drives,
    located,
    shard_ids,
)
from objstore.runtime.tasks import gather
from objstore.storage import BUFFERS, Buffer, Drive, NewShard, ShardHeader
from objstore.storage.drive import ShardRequest, is_slow
from objstore.storage.format import CHUNK_BYTES

__all__ = ["BLOCKS_AT_ONCE", "BlockRepair"]

BLOCKS_AT_ONCE: Final = 3
"""The most blocks of one extent that a rebuild or a migration has in flight."""
_SLOW_S: Final = 10.0
"""After this time, other shards are requested in addition to the sources that have not responded."""


class BlockRepair:
    """The state of one attempt to repair a block."""

    def __init__(  # noqa: PLR0913 - its dependencies
        self,
        extent: Extent,
        block: int,
        *,
        drives: Drives,
        batches: DriveBatches,
        homes: ShardLocations,
        lost_drives: tuple[DriveId, ...],
        distance: Callable[[DriveId], int] | None = None,
    ) -> None:
        self._distance = distance
        self._extent = extent
        self._block = block
        self._drives = drives
        self._batches = batches
        self._lost_drives = lost_drives
        self._expected: frozenset[DriveId] = frozenset()
        """During a drive rebuild, the drives that are being rebuilt. No other drive is written. Otherwise empty."""
        self._name = block_id(extent.data_id, extent.part, block)
        width = extent.scheme.width
        self._homes = tuple(homes.homes(self._name, extent.ring_version, width))
        self._places = located(homes, extent, block)
        self._ids = shard_ids(extent, block)
        block_bytes = min(extent.block_size, extent.size - block * extent.block_size)
        self._payload_bytes = shard_bytes(extent.scheme, block_bytes)
        self._nodes, self._tolerance = homes.nodes, homes.tolerance
        self._zones = homes.zones
        self._leaving = homes.leaving

    async def run(
        self, expected: frozenset[DriveId] = frozenset(), *, is_migration: bool = False
    ) -> tuple[Misplaced, ...]:
        """Repair the block and return its misplaced shards. `DataStore.repair` describes the errors."""
        self._expected = expected
        if expected or is_migration:
            with suppress(Corrupt, Unavailable):
                await self._run_fast_path()
                return self._misplaced()
        states = await gather(map(self._examine, range(self._extent.scheme.width)))
        good = {shard: one for shard, one in enumerate(states) if isinstance(one, ShardHeader)}
        wanted = [shard for shard, state in enumerate(states) if self._needs_write(shard, state)]
        if good.keys() >= set(wanted):
            await self._copy(dict(zip(wanted, await gather(map(self._load, wanted)), strict=True)))
        elif len(good) < self._extent.scheme.k:
            await self._write(wanted, good, *await self._salvage(states))
        else:
            await self._write(wanted, good, *await self._fetch_block(list(good)))
        for shard, state in enumerate(states):
            if self._places[shard] in expected and isinstance(state, Unavailable):
                raise state
        return self._misplaced()

    async def _run_fast_path(self) -> None:
        """Write only the shards of the rebuilt drives, or those that move. A bad source raises before any data is written."""
        due = [
            shard
            for shard, place in enumerate(self._places)
            if (place in self._expected if self._expected else place != self._home(shard))
        ]
        loaded: dict[int, NewShard] = {}

        async def examine(shard: int) -> ShardHeader | ObjstoreError:
            try:
                if self._expected or not self._can_go_home(shard):
                    return await self._batches.stat(*self._request(shard))
                loaded[shard] = await self._load(shard)
                return loaded[shard].header
            except (Corrupt, Unavailable) as error:
                return error

        states = dict(zip(due, await gather(map(examine, due)), strict=True))
        if self._expected and any(isinstance(one, Unavailable) for one in states.values()):
            raise DriveUnavailable("a drive cannot be checked")
        good = {shard: one for shard, one in states.items() if isinstance(one, ShardHeader)}
        wanted = [
            shard
            for shard, state in states.items()
            if self._needs_write(shard, state)
            and not (isinstance(state, ShardMissing) and await self._link(shard))
        ]
        if loaded.keys() >= set(wanted):
            await self._copy({shard: loaded[shard] for shard in wanted})
        else:
            loaded.clear()
            sources = [s for s in range(len(self._places)) if s in good or s not in states]
            await self._write(wanted, good, *await self._fetch_block(sources))

    async def _copy(self, shards: dict[int, NewShard]) -> None:
        """Copy intact shards to their primary drives."""
        for shard in self._in_safe_order(list(shards), shards):
            await self._place(shard, shards[shard], self._candidates(shard, is_good=True))

    async def _link(self, shard: int) -> bool:
        """Rebuild a shard of a linked copy by linking it to its origin, if the drive has that file. Return whether it did."""
        place, shard_id = self._places[shard], self._ids[shard]
        if place is not None and place in self._expected and shard_id.origin != shard_id:
            with suppress(KeyError, ObjstoreError):
                await self._batches.link(self._drives[place], (shard_id.origin, shard_id))
                return True
        return False

    def _nearest(self, shards: list[int]) -> list[int]:
        def rank(shard: int) -> tuple[bool, int]:
            if (place := self._places[shard]) is None:
                return False, 0
            return is_slow(self._drives.get(place)), self._distance(place) if self._distance else 0

        return sorted(sorted(shards), key=rank)

    def _request(self, shard: int) -> tuple[Drive, ShardRequest]:
        place = self._places[shard]
        if place is None or (drive := self._drives.get(place)) is None:
            raise absent_shard_error(place, shard)
        return drive, ShardRequest(self._ids[shard], self._payload_bytes)

    async def _examine(self, shard: int) -> ShardHeader | ObjstoreError:
        try:
            return await self._batches.verify(*self._request(shard))
        except (Corrupt, Unavailable) as error:
            return error

    async def _load(self, shard: int) -> NewShard:
        return NewShard(*await self._batches.load(*self._request(shard)))

    def _can_go_home(self, shard: int) -> bool:
        home = self._home(shard)
        return (
            self._places[shard] != home and home in self._drives and home not in self._lost_drives
        )

    def _needs_write(self, shard: int, state: ShardHeader | ObjstoreError) -> bool:
        """Return whether a shard is missing, damaged, on a lost drive, or on a handoff drive while its primary is available."""
        place = self._places[shard]
        if self._expected:
            return place in self._expected and isinstance(state, Corrupt)
        if isinstance(state, ShardHeader):
            return self._can_go_home(shard)
        if isinstance(state, UnknownFormat):
            return False
        return isinstance(state, Corrupt) or place in self._lost_drives

    async def _fetch_block(self, shards: list[int]) -> tuple[ShardHeader, dict[int, Buffer]]:
        """Return a shard header, and the payloads of the k nearest readable shards among `shards`."""
        order, k = self._nearest(shards), self._extent.scheme.k

        async def fetch(shard: int) -> NewShard | ObjstoreError:
            try:
                return await self._load(shard)
            except (Corrupt, Unavailable) as error:
                return error

        found: dict[int, NewShard] = {}
        sources = Sources(order[:k], order, range(len(self._places)), k)
        errors = await read_enough(fetch, found, sources, times=None, slow_s=_SLOW_S)
        if len(found) < k:
            raise self._too_few(len(found), [one for one in errors if isinstance(one, Unavailable)])
        return found[min(found)].header, {shard: one.payload for shard, one in found.items()}

    async def _write(
        self,
        wanted: list[int],
        good: dict[int, ShardHeader],
        header: ShardHeader,
        payloads: dict[int, Buffer],
    ) -> None:
        recode = partial(self._recode, header, payloads, wanted)
        shards = recode() if self._extent.scheme.k == 1 else await in_coding_thread(recode)

        async def write(shard: int) -> None:
            new = NewShard(header.named(self._ids[shard]), shards[shard])
            candidates = self._candidates(shard, is_good=shard in good)
            if not await self._place(shard, new, candidates) and shard not in good:
                self._places[shard] = None

        if self._expected:  # No shard changes its drive, so the order does not matter.
            await gather(map(write, wanted))
            return
        for shard in self._in_safe_order(wanted, good):
            await write(shard)

    def _in_safe_order(self, wanted: list[int], good: Container[int]) -> Iterator[int]:
        """Yield the shards to write, so that each drive is vacated before it gets another shard. Then undo unsafe moves.

        An intact shard stays where it is if its primary drive holds another shard that cannot move.
        """
        before, pending = list(self._places), list(wanted)

        def sharing(shard: int) -> set[int]:
            home = self._home(shard)
            return {other for other, at in enumerate(self._places) if at and at == home} - {shard}

        while pending:
            shard = min(pending, key=lambda one: bool(sharing(one)))
            pending.remove(shard)
            if shard not in good or sharing(shard).issubset(pending):
                yield shard
        # If shards swap drives and one could not move, the others keep their old locations. The sweep removes the new copies.
        moved = [shard for shard in wanted if shard in good]
        while crowded := [s for s in moved if self._places[s] != before[s] and sharing(s)]:
            self._places[crowded[0]] = before[crowded[0]]
        # All moves are also undone if the block would survive fewer node losses, because a node's own shards could not leave it.
        unmoved = [before[s] if s in moved else place for s, place in enumerate(self._places)]
        stored = [place for place in unmoved if place]
        is_possible = len(set(stored)) == len(stored)
        if is_possible and self._nodes_survived(self._places) < self._nodes_survived(unmoved):
            self._places = unmoved

    def _nodes_survived(self, places: list[DriveId | None]) -> int:
        """Return how many node losses the block survives, up to the tolerance, which is what status promises in a rebalance."""
        held = {s: [at] for s, at in enumerate(places) if at and at not in self._lost_drives}
        return sum(
            is_safe(self._extent.scheme, held, self._nodes, n + 1) for n in range(self._tolerance)
        )

    async def _salvage(
        self, states: list[ShardHeader | ObjstoreError]
    ) -> tuple[ShardHeader, dict[int, Buffer]]:
        """Return a header and the data shards, with each chunk taken from any k shards in which it is intact."""
        scheme = self._extent.scheme
        offline = [state for state in states if isinstance(state, Unavailable)]
        sources: dict[int, Drive] = {}
        header = None
        for shard, (state, place) in enumerate(zip(states, self._places, strict=True)):
            if isinstance(state, ShardHeader | CorruptShard) and place in self._drives:
                drive = self._drives[DriveId(str(place))]
                with suppress(Corrupt):
                    header = await drive.stat(self._ids[shard])
                    sources[shard] = drive
        if header is None or len(sources) < scheme.k:
            raise self._too_few(len(sources), offline)
        pieces: list[dict[int, Buffer]] = []
        for start in range(0, header.payload_bytes, CHUNK_BYTES):
            length = min(CHUNK_BYTES, header.payload_bytes - start)
            chunks: dict[int, Buffer] = {}
            for shard, drive in sources.items():
                if len(chunks) < scheme.k:
                    with suppress(Corrupt):
                        chunks[shard] = await drive.read(
                            self._ids[shard], start=start, length=length
                        )
            if len(chunks) < scheme.k:
                raise self._too_few(len(chunks), offline)
            missing = [shard for shard in range(scheme.k) if shard not in chunks]
            pieces.append(chunks | rebuild(scheme, chunks, missing))
        return header, {
            shard: b"".join(piece[shard] for piece in pieces) for shard in range(scheme.k)
        }

    def _too_few(self, count: int, offline: list[Unavailable]) -> ObjstoreError:
        """Return `Unavailable` if offline drives could supply the missing shards, and otherwise `UnreadableData`."""
        needed = self._extent.scheme.k
        if count + len(offline) >= needed:
            return offline[0]
        return UnreadableData("too few intact shards are left", shards=count, shards_needed=needed)

    def _recode(
        self, header: ShardHeader, payloads: dict[int, Buffer], wanted: list[int]
    ) -> dict[int, Buffer]:
        """Return the wanted shards and the data shards. Raises `UnreadableData` if a coded block fails its checksum."""
        scheme = self._extent.scheme
        missing = sorted({*range(scheme.k), *wanted} - payloads.keys())
        shards = payloads | rebuild(scheme, payloads, missing, BUFFERS.take)
        if scheme.k > 1:
            checksum = xxhash.xxh3_64()
            for shard in range(scheme.k):
                left = max(0, header.block_bytes - shard * header.payload_bytes)
                checksum.update(memoryview(shards[shard])[:left])
            if checksum.digest() != header.block_checksum:
                raise UnreadableData(
                    "the block reconstructed from intact shards differs from the original"
                )
        return shards

    async def _place(self, shard: int, new: NewShard, candidates: list[DriveId]) -> bool:
        """Write a shard to the first drive that accepts it, and return whether one did."""
        for drive_id in candidates:
            drive = self._drives.get(drive_id)
            if drive is None:
                continue
            try:
                await self._batches.write(drive, new)
                if not self._expected:
                    await self._batches.verify(
                        drive, ShardRequest(self._ids[shard], len(new.payload))
                    )
            except (Corrupt, Unavailable):
                continue
            self._places[shard] = drive_id
            return True
        return False

    def _candidates(self, shard: int, *, is_good: bool) -> list[DriveId]:
        """Return the primary drive and, for a shard without an intact copy, also its current drive and the handoff drives."""
        home, place = self._home(shard), self._places[shard]
        if self._expected and place is not None:
            return [place]
        candidates = [home]
        if not is_good:
            taken = [drive for drive in self._places if drive is not None]
            others_than = (*self._homes, *taken, *self._leaving)
            spares = handoff_drives(self._drives, others_than, self._name)
            if self._nodes or self._zones:
                others = (d for s, d in enumerate(self._places) if d is not None and s != shard)
                left = [drive for drive in others if drive not in self._lost_drives]
                crowd = count_by_node(left, self._nodes)
                in_zone = count_by_zone(left, self._zones)
                spares.sort(
                    key=lambda d: (crowd[node_of(d, self._nodes)], in_zone[self._zones.get(d)])
                )
            candidates.extend((place, *spares))
        return [
            drive
            for drive in dict.fromkeys(candidates)
            if drive is not None and drive not in self._lost_drives
        ]

    def _home(self, shard: int) -> DriveId | None:
        return self._homes[shard] if shard < len(self._homes) else None

    def _misplaced(self) -> tuple[Misplaced, ...]:
        return tuple(
            Misplaced(self._block, shard, place)
            for shard, place in enumerate(self._places)
            if place is None or place != self._home(shard)
        )
