"""Block repair: restores one block to full redundancy.

Order: verify every shard at its recorded location -> read k good shards in full -> rebuild the others -> verify the block
checksum -> write each shard to its primary drive, or to a handoff drive if that fails -> verify it there -> return the locations
to record.

Repair deletes nothing. When a shard returns to its primary drive, the sweep removes the handoff copy after the record has
changed. If fewer than k shards are intact, the block is salvaged chunk by chunk, because the damage of each shard is usually in a
different place. If that fails too, nothing is written, and the damaged data is kept for an operator.

A drive rebuild and a shard migration know which shards to write, so they first try a fast path. It reads the headers of those
shards and the data of k sources, or of the one shard that moves. If anything is damaged, the full repair follows.

A drive rebuild changes no records: the drive's shards are written to that drive only, including those that it holds as a handoff
drive. Like an upload, it does not read them back.

When a rebuilt shard takes the name of a damaged file, the drive moves that file to quarantine. Each name of shared data is
repaired separately, and the drive joins them in one file again (`objstore.storage.origins`).
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterator
from contextlib import suppress
from functools import partial
from typing import Final

import msgspec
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
    check,
)
from objstore.model.names import DriveId
from objstore.model.objects import Extent, Misplaced
from objstore.replication.block_reader import absent_shard_error
from objstore.replication.coding import decode, encode, in_coding_thread, rebuild
from objstore.replication.domains import count_by_node, count_by_zone, is_safe, node_of
from objstore.replication.locations import (
    Drives,
    ShardLocations,
    block_id,
    handoff_drives,
    located,
    shard_ids,
)
from objstore.storage import Buffer, Drive, NewShard, ShardHeader
from objstore.storage.format import CHUNK_BYTES
from objstore.tasks import gather

__all__ = ["BLOCKS_AT_ONCE", "BlockRepair"]

BLOCKS_AT_ONCE: Final = 3
"""The blocks of one extent that a rebuild or a migration has in flight."""


class BlockRepair:
    """One repair of one block."""

    def __init__(
        self,
        extent: Extent,
        block: int,
        *,
        drives: Drives,
        homes: ShardLocations,
        lost_drives: tuple[DriveId, ...],
        distance: Callable[[DriveId], int] | None = None,
    ) -> None:
        self._distance = distance
        self._extent = extent
        self._block = block
        self._drives = drives
        self._lost_drives = lost_drives
        self._expected: DriveId | None = None
        """The only drive to write to, during a drive rebuild; otherwise None."""
        self._name = block_id(extent.data_id, extent.part, block)
        width = extent.scheme.width
        self._homes = tuple(homes.homes(self._name, extent.ring_version, width))
        self._places = located(homes, extent, block)
        self._ids = shard_ids(extent, block)
        self._nodes = homes.nodes
        self._zones = homes.zones
        self._leaving = homes.leaving

    async def run(
        self, expected: DriveId | None = None, *, is_migration: bool = False
    ) -> tuple[Misplaced, ...]:
        """Repair the block and return its misplaced shards. `DataStore.repair` describes the errors."""
        self._expected = expected
        if expected is not None or is_migration:
            with suppress(Corrupt, Unavailable):
                await self._run_fast_path()
                return self._misplaced()
        states = await gather(map(self._examine, range(self._extent.scheme.width)))
        good = {shard: one for shard, one in enumerate(states) if isinstance(one, ShardHeader)}
        wanted = [shard for shard, state in enumerate(states) if self._needs_write(shard, state)]
        if wanted and len(good) < self._extent.scheme.k:
            await self._write(wanted, good, *await self._salvage(states))
        elif wanted:
            await self._write(wanted, good, *await self._fetch_block(good))
        for shard, state in enumerate(states):
            is_expected = expected is not None and self._places[shard] == expected
            if is_expected and isinstance(state, Unavailable):
                raise state
        return self._misplaced()

    async def _run_fast_path(self) -> None:
        """Write the shards that belong on the expected drive, or that have to move. It raises before it writes anything."""
        states = {
            shard: await self._examine(shard, is_header_enough=True)
            for shard, place in enumerate(self._places)
            if (place == self._expected if self._expected else place != self._home(shard))
        }
        if self._expected and any(isinstance(one, Unavailable) for one in states.values()):
            raise DriveUnavailable("the drive cannot be checked", drive=self._expected)
        good = {shard: one for shard, one in states.items() if isinstance(one, ShardHeader)}
        wanted = [shard for shard, state in states.items() if self._needs_write(shard, state)]
        if all(isinstance(states[s], ShardMissing) for s in wanted) and await self._link(wanted):
            return
        if good.keys() >= set(wanted):
            payloads = {shard: await self._fetch(shard, good[shard]) for shard in wanted}
            for shard in self._in_safe_order(wanted, good):
                new = NewShard(good[shard], payloads[shard])
                await self._place(shard, new, self._candidates(shard, is_good=True))
            return
        needed = self._extent.scheme.k
        others = self._nearest([s for s in range(len(self._places)) if s not in states])
        while len(good) < needed:
            if not others:
                raise UnreadableData("too few shards are intact")
            batch, others = others[: needed - len(good)], others[needed - len(good) :]
            headers = await gather(self._examine(s, is_header_enough=True) for s in batch)
            found = zip(batch, headers, strict=True)
            good |= {shard: one for shard, one in found if isinstance(one, ShardHeader)}
        await self._write(wanted, good, *await self._fetch_block(good))

    async def _link(self, wanted: list[int]) -> bool:
        """Rebuild the shards of a linked copy without reading them, if the drive has got their bytes under another name."""
        drive = self._drives.get(self._expected) if self._expected else None
        ids = [self._ids[shard] for shard in wanted]
        if drive is not None and ids and ids[0].origin != ids[0]:
            with suppress(ObjstoreError):
                await drive.link([(one.origin, one) for one in ids])
                return True
        return False

    def _nearest(self, shards: list[int]) -> list[int]:
        distance, places = self._distance, self._places
        if distance is None:
            return sorted(shards)
        return sorted(shards, key=lambda s: (distance(place) if (place := places[s]) else 0, s))

    async def _examine(
        self, shard: int, *, is_header_enough: bool = False
    ) -> ShardHeader | ObjstoreError:
        """Return the header of an intact shard, or its error."""
        drive_id = self._places[shard]
        drive = None if drive_id is None else self._drives.get(drive_id)
        if drive is None:
            return absent_shard_error(drive_id, shard)
        try:
            return await (drive.stat if is_header_enough else drive.verify)(self._ids[shard])
        except (Corrupt, Unavailable) as error:
            return error

    def _needs_write(self, shard: int, state: ShardHeader | ObjstoreError) -> bool:
        """Return whether a shard is missing, damaged, on a lost drive, or on a handoff drive while its primary is available."""
        place, home = self._places[shard], self._home(shard)
        if self._expected is not None:
            return place == self._expected and isinstance(state, Corrupt)
        if isinstance(state, ShardHeader):
            return place != home and home in self._drives and home not in self._lost_drives
        if isinstance(state, UnknownFormat):
            return False
        return isinstance(state, Corrupt) or place in self._lost_drives

    async def _fetch_block(
        self, good: dict[int, ShardHeader]
    ) -> tuple[ShardHeader, dict[int, Buffer]]:
        """Return a header and the payloads of the k nearest intact shards."""
        sources = self._nearest(list(good))[: self._extent.scheme.k]
        fetched = await gather(self._fetch(shard, good[shard]) for shard in sources)
        return good[min(sources)], dict(zip(sources, fetched, strict=True))

    async def _write(
        self,
        wanted: list[int],
        good: dict[int, ShardHeader],
        header: ShardHeader,
        payloads: dict[int, Buffer],
    ) -> None:
        recode = partial(self._recode, header, payloads)
        shards = recode() if self._extent.scheme.k == 1 else await in_coding_thread(recode)
        for shard in self._in_safe_order(wanted, good):
            new = NewShard(
                msgspec.structs.replace(header, shard_id=self._ids[shard]), shards[shard]
            )
            candidates = self._candidates(shard, is_good=shard in good)
            if not await self._place(shard, new, candidates) and shard not in good:
                self._places[shard] = None

    def _in_safe_order(self, wanted: list[int], good: Container[int]) -> Iterator[int]:
        """Yield the shards to write. An intact shard stays where it is if another one cannot leave its primary drive."""
        before, pending = list(self._places), list(wanted)

        def sharing(shard: int) -> set[int]:
            home = self._home(shard)
            return {other for other, at in enumerate(self._places) if at and at == home} - {shard}

        while pending:
            shard = min(pending, key=lambda one: bool(sharing(one)))
            pending.remove(shard)
            if shard not in good or sharing(shard).issubset(pending):
                yield shard
        # Shards that trade places go back if one of them could not move. The sweep removes their new copies.
        moved = [shard for shard in wanted if shard in good]
        while crowded := [s for s in moved if self._places[s] != before[s] and sharing(s)]:
            self._places[crowded[0]] = before[crowded[0]]
        # They also go back if a node would hold too many, because its own shards could not leave it.
        unmoved = [before[s] if s in moved else place for s, place in enumerate(self._places)]
        stored = [place for place in unmoved if place]
        is_possible = len(set(stored)) == len(stored)
        if is_possible and not self._is_safe(self._places) and self._is_safe(unmoved):
            self._places = unmoved

    def _is_safe(self, places: list[DriveId | None]) -> bool:
        held = {s: [at] for s, at in enumerate(places) if at and at not in self._lost_drives}
        return is_safe(self._extent.scheme, held, self._nodes)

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
        """Return an error that says whether the block is lost or only temporarily unavailable."""
        needed = self._extent.scheme.k
        if count + len(offline) >= needed:
            return offline[0]
        return UnreadableData("too few intact shards are left", shards=count, shards_needed=needed)

    async def _fetch(self, shard: int, header: ShardHeader) -> Buffer:
        place = self._places[shard]
        check(place is not None, "a good shard is somewhere")
        drive = self._drives[DriveId(str(place))]
        return await drive.read(self._ids[shard], start=0, length=header.payload_bytes)

    def _recode(self, header: ShardHeader, payloads: dict[int, Buffer]) -> list[Buffer]:
        scheme = self._extent.scheme
        data = decode(scheme, payloads, header.block_bytes)
        if scheme.k > 1 and xxhash.xxh3_64_digest(data) != header.block_checksum:
            raise UnreadableData(
                "the block reconstructed from intact shards differs from the original"
            )
        return encode(scheme, data)

    async def _place(self, shard: int, new: NewShard, candidates: list[DriveId]) -> bool:
        """Write a shard to the first drive that accepts it, and return whether one did."""
        for drive_id in candidates:
            drive = self._drives.get(drive_id)
            if drive is None:
                continue
            try:
                await drive.write([new])
                if self._expected is None:
                    await drive.verify(self._ids[shard])
            except (Corrupt, Unavailable):
                continue
            self._places[shard] = drive_id
            return True
        return False

    def _candidates(self, shard: int, *, is_good: bool) -> list[DriveId]:
        """Return the primary drive and, for a shard without an intact copy, also its current drive and the handoff drives."""
        home, place = self._home(shard), self._places[shard]
        if self._expected is not None:
            return [self._expected]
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
