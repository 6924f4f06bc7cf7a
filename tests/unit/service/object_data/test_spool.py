"""The temporary file of slow uploads."""

from __future__ import annotations

import asyncio
import os
import random
import tempfile
import threading

import pytest

from objstore.model.errors import DriveUnavailable
from objstore.service.object_data.spool import Spool, SpoolFile


async def drained(spool):
    return b"".join([await spool.take() for _ in iter(lambda: len(spool), 0)])


def test_hung_directory_holds_no_thread_of_the_others(tmp_path, monkeypatch):
    hung, released, create = tmp_path / "hung", threading.Event(), tempfile.TemporaryFile
    healthy = [hung, tmp_path]
    spools = SpoolFile([*healthy], lambda: healthy)

    def create_or_hang(**options):
        assert options["dir"] != hung or released.wait(600)
        return create(**options)

    async def story():
        stuck = asyncio.gather(*(spools.write(bytes(70_000)) for _ in range(8)))
        await asyncio.sleep(0)
        healthy.remove(hung)
        assert await spools.write(bytes(70_000))
        released.set()
        assert all(await stuck)

    monkeypatch.setattr(tempfile, "TemporaryFile", create_or_hang)
    asyncio.run(story())


@pytest.mark.parametrize("seed", range(3))
def test_queues_that_share_the_file_return_their_own_bytes(tmp_path, seed):
    rng, spools = random.Random(seed), SpoolFile([tmp_path / "failed", tmp_path])

    async def upload():
        spool, sent, got = Spool(spools), b"", b""
        for _ in range(20):
            piece = rng.randbytes(rng.choice([0, 1, 1400, 65_520, 200_000]))
            assert await spool.append(piece)
            sent += piece
            if rng.random() < 0.3:
                got += await spool.take()
        assert got + await drained(spool) == sent

    async def story():
        await asyncio.gather(*(upload() for _ in range(8)))

    asyncio.run(story())
    assert not list(tmp_path.iterdir())


def test_the_file_has_no_plaintext_and_damage_is_an_error(tmp_path):
    async def story():
        spool = Spool(SpoolFile([tmp_path]))
        await spool.append(b"secret" * 50_000)
        descriptor = spool._pages[0].file.descriptor()
        stored = os.pread(descriptor, 1_000_000, 0)
        assert len(stored) > 250_000
        assert b"secret" not in stored
        os.pwrite(descriptor, bytes([stored[70_000] ^ 1]), 70_000)
        with pytest.raises(DriveUnavailable):
            await drained(spool)

    asyncio.run(story())


def test_without_a_usable_directory_the_bytes_stay_in_memory(tmp_path):
    async def story():
        spool, data = Spool(SpoolFile([tmp_path / "failed"])), os.urandom(200_000)
        assert not await spool.append(data)
        assert await drained(spool) == data

    asyncio.run(story())


def test_a_queue_continues_in_the_next_directory_when_a_drive_fills_up(tmp_path, monkeypatch):
    async def story():
        spool, data = Spool(SpoolFile([tmp_path, tmp_path])), os.urandom(400_000)
        assert await spool.append(data[:200_000])
        full, write = spool._pages[0].file.descriptor(), os.pwrite
        monkeypatch.setattr(os, "pwrite", lambda fd, *rest: 0 if fd == full else write(fd, *rest))
        assert await spool.append(data[200_000:])
        assert await drained(spool) == data

    asyncio.run(story())
