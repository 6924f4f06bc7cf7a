"""Reading ahead saves the seeks of a copy, a scrub and a check, and never changes what they find."""

from __future__ import annotations

import asyncio
import shutil
from contextlib import closing

import apsw
import pytest

from objstore.integrity.scrub import calls, rows
from objstore.metadata.sqlite import read_ahead, spool
from objstore.metadata.sqlite.file import open_catalog_reader, open_catalog_writer
from objstore.metadata.sqlite.image_stage import ImageStage, staged
from objstore.metadata.sqlite.partition_rows import PAUSE, PartitionScan, read_slices
from objstore.metadata.sqlite.read_ahead import ReadAhead
from objstore.metadata.sqlite.row_buffer import InlineIds
from objstore.metadata.sqlite.row_changes import RowChanges
from objstore.metadata.sqlite.row_scan import DamagedRow, scan_partition
from objstore.metadata.sqlite.row_verifier import verify_structure
from objstore.model.limits import KIB, MIB
from objstore.sqlite.prefetch import prefetching_vfs
from tests.kit.catalogues.hashed_keys import PARTITION, fill, hashed
from tests.kit.fakes.catalog_disk import catalog_disk
from tests.needs import require

COUNT = 6_000
CACHE_BYTES = 2 * MIB
"""A quarter of the file."""


@pytest.fixture(scope="module")
def filled(tmp_path_factory):
    path = tmp_path_factory.mktemp("filled") / "catalog.sqlite"
    asyncio.run(fill(path, COUNT))
    return path


@pytest.fixture
def path(filled, tmp_path, monkeypatch):
    require("descriptors")
    monkeypatch.setattr(spool, "is_in_memory", lambda _: False)
    return shutil.copy(filled, tmp_path / "catalog.sqlite")


@pytest.fixture
def disk(path):
    with catalog_disk(path, CACHE_BYTES) as model:
        yield model


def copied(path, ahead, partition=PARTITION):
    with closing(open_catalog_reader(path)) as connection:
        pieces = read_slices(connection, partition, ahead)
        return [(*piece[:2], row) for piece in pieces for row in piece.rows]


def scrubbed(path, ahead):
    slices, after = [], calls.RowPosition()
    while after is not None:
        with closing(open_catalog_reader(path)) as connection:
            request = calls.SliceRequest("", PARTITION, after, b"", 2**62)
            found = rows.read_slice(connection, request, ahead)
        if not found.is_deferred:
            slices.append(found)
            after = found.end
    return slices


@pytest.mark.parametrize("read", [copied, scrubbed])
def test_the_same_rows_take_few_seeks(path, disk, read):
    expected, plain_ms = read(path, None), disk.busy_ms
    disk.reset()
    assert read(path, ReadAhead(folder=path.parent)) == expected
    assert plain_ms / COUNT > 3
    assert disk.busy_ms / COUNT < 0.3
    assert not {file.name for file in path.parent.iterdir()} - {
        f"{path.name}{end}" for end in ("", "-wal", "-shm")
    }


def test_a_check_takes_few_seeks(path, disk):
    with closing(open_catalog_reader(path)) as connection:
        assert len(list(scan_partition(connection, PARTITION))) == COUNT // 4
    assert disk.busy_ms / COUNT < 0.6


def test_the_integrity_check_takes_few_seeks(path):
    """Half the cache must hold the leaves of one interior page of `inline`."""
    times = []
    with catalog_disk(path, 2 * CACHE_BYTES + MIB // 4) as disk:
        for vfs in (None, prefetching_vfs(path)):
            disk.reset()
            with closing(open_catalog_reader(path, vfs=vfs)) as connection:
                verify_structure(connection)
            times.append(disk.busy_ms)
    assert times[1] < times[0] / 4


@pytest.mark.parametrize("trouble", ["windows", "no space", "no folder", "damaged spool"])
def test_the_rows_do_not_depend_on_the_spool(path, disk, monkeypatch, trouble):
    folder = path.parent / "missing" if trouble == "no folder" else path.parent
    expected = copied(path, None)
    monkeypatch.setattr(read_ahead, "BUFFER_BYTES_MAX", 256 * KIB)
    if trouble == "no space":
        monkeypatch.setattr(spool, "_BYTES_MAX", 0)
    if trouble == "damaged spool":
        write_at = spool.machine.write_at
        monkeypatch.setattr(
            spool.machine, "write_at", lambda fd, data, at: write_at(fd, data, at + 1)
        )
    disk.reset()
    assert copied(path, ReadAhead(folder=folder)) == expected
    assert trouble != "windows" or disk.busy_ms / COUNT < 1


@pytest.mark.parametrize(
    "statement",
    [
        "UPDATE inline SET data=zeroblob(length(data)) WHERE id=(SELECT inline_id FROM objects WHERE key=?)",
        "DELETE FROM inline WHERE id=(SELECT inline_id FROM objects WHERE key=?)",
        "UPDATE objects SET inline_id=inline_id+1 WHERE key=?",
        "UPDATE objects SET inline_id=-5 WHERE key=?",
        "DELETE FROM objects WHERE key=?",
    ],
)
def test_damage_is_still_found(path, statement):
    with closing(apsw.Connection(str(path))) as connection:
        connection.execute(statement, (hashed(1),))
    with closing(open_catalog_reader(path)) as connection:
        assert sum(type(one) is DamagedRow for one in scan_partition(connection, PARTITION)) == 1
    assert scrubbed(path, ReadAhead()) == scrubbed(path, None)


def test_a_copy_has_the_changes_that_were_made_while_it_read_ahead(path, tmp_path):
    scan, copy, pauses = PartitionScan(PARTITION, ReadAhead()), ("sender", 1), 0
    with (
        closing(open_catalog_writer(path)) as source,
        closing(open_catalog_writer(tmp_path / "target.sqlite")) as target,
    ):
        changes, ids, stage = (
            RowChanges(source),
            InlineIds(source),
            ImageStage(target, InlineIds(target)),
        )
        stage.begin(PARTITION, copy)
        target.execute("BEGIN")
        for number in range(1, COUNT, 8):
            pieces = list(scan.corrections(source, changes.take(1, PARTITION)))
            for piece in [*pieces, next(scan.unread(source))]:
                pauses += piece is PAUSE
                stage.add(PARTITION, copy, piece)
            if scan.is_complete:
                break
            with source:
                source.execute("DELETE FROM objects WHERE key=?", (hashed(number),))
                source.execute(
                    "INSERT INTO inline VALUES (?, x'00', ?)", (ids.next(), hashed(number))
                )
                source.execute(
                    "UPDATE objects SET inline_id=? WHERE key=?", (ids.last, hashed(number + 1))
                )
        target.execute("COMMIT")
    assert pauses
    assert copied(tmp_path / "target.sqlite", None, staged(PARTITION)) == copied(path, None)


def test_inline_data_that_was_repaired_after_it_was_spooled_is_intact(path):
    of_key = "WHERE id=(SELECT inline_id FROM objects WHERE key=?)"
    update, ahead = f"UPDATE inline SET digest=?, data=? {of_key}", ReadAhead()
    expected = scrubbed(path, None)
    with closing(apsw.Connection(str(path))) as connection:
        query = f"SELECT digest, data FROM inline {of_key}"
        own, other = (connection.execute(query, (hashed(number),)).get for number in (1, 2))
        connection.execute(update, (*other, hashed(1)))
        assert scrubbed(path, ahead) != expected
        connection.execute(update, (*own, hashed(1)))
    assert scrubbed(path, ahead) == expected
