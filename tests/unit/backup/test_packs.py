"""Chunks in packs: what is written again, what is linked, and what damage does."""

from __future__ import annotations

import errno
import os
import random
import shutil

import pytest

from objstore.backup import packs
from objstore.backup.packs import Chunk, read_chunks, save_chunks

CHUNKS = [Chunk(number, random.Random(number).randbytes(4096)) for number in range(100)]


@pytest.fixture(autouse=True)
def small_packs(monkeypatch):
    monkeypatch.setattr(packs, "PACK_BYTES", 10 * 4096)
    monkeypatch.setattr(packs, "_OPEN_PACKS_MAX", 2)


@pytest.fixture
def base(tmp_path):
    save_chunks(CHUNKS, tmp_path / "base", None)
    return tmp_path / "base"


def intact(folder):
    return list(read_chunks(folder, pytest.fail))


def packed_bytes(folder):
    return sum(path.stat().st_size for path in folder.glob("*.pack"))


def test_a_series_of_backups_stays_small_and_each_needs_no_other(base, tmp_path):
    rng, chunks = random.Random(1), list(CHUNKS)
    for turn in range(60):
        for number in rng.sample(range(len(chunks)), 3):
            chunks[number] = Chunk(number, rng.choice([bytes(4096), rng.randbytes(4096)]))
        folder = tmp_path / str(turn)
        save_chunks(chunks, folder, base)
        shutil.rmtree(base)
        assert intact(folder) == chunks
        assert packed_bytes(folder) <= 2 * len(chunks) * 4096
        base = folder
    assert save_chunks(chunks, tmp_path / "same", base) == (base / "map").stat().st_size


def test_mostly_unused_packs_are_not_linked(base, tmp_path):
    save_chunks(CHUNKS[::10], tmp_path / "new", base)
    assert (intact(tmp_path / "new"), packed_bytes(tmp_path / "new")) == (CHUNKS[::10], 10 * 4096)


@pytest.mark.parametrize("name", ["map", "00000003.pack"])
@pytest.mark.parametrize("damage", ["flip", "truncate", "delete"])
def test_damage_is_reported_and_does_not_reach_the_next_backup(base, tmp_path, name, damage):
    content = bytearray((base / name).read_bytes())
    content[len(content) * 3 // 4] ^= 1
    (base / name).write_bytes(content[: len(content) // 2] if damage == "truncate" else content)
    if damage == "delete":
        (base / name).unlink()
    faults = []
    list(read_chunks(base, faults.append))
    assert faults
    save_chunks(CHUNKS, tmp_path / "new", base)
    assert intact(tmp_path / "new") == CHUNKS
    assert name == "map" or not (tmp_path / "new" / name).exists()


def test_chunks_with_the_same_hash_stay_apart(tmp_path, monkeypatch):
    monkeypatch.setattr(packs, "_digest", lambda data: data[0] % 4)
    save_chunks(CHUNKS, tmp_path / "first", None)
    save_chunks(CHUNKS[::-1], tmp_path / "second", tmp_path / "first")
    assert intact(tmp_path / "second") == CHUNKS[::-1]


def test_a_filesystem_without_hard_links_gets_a_copy(base, tmp_path, monkeypatch):
    def refuse(*_):
        raise OSError(errno.EPERM, "no hard links")

    monkeypatch.setattr(os, "link", refuse)
    save_chunks(CHUNKS, tmp_path / "new", base)
    assert intact(tmp_path / "new") == CHUNKS
