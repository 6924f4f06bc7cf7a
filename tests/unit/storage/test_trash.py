"""The trash: what a purge removes, and how many entries it reads for that."""

from __future__ import annotations

import errno
import os

import pytest

from objstore.model.instant import Instant
from objstore.storage import trash as module
from objstore.storage.system_calls import SYSTEM, System
from objstore.storage.trash import Trash, trash_paths

HOUR = 3_600_000


class Bin:
    """A trash, with the names that it has purged and the number of files that it has examined."""

    def __init__(self, root, monkeypatch):
        self.root, self.purged, self.examined = root, [], 0
        (root / "trash").mkdir()
        self.trash = Trash(root, SYSTEM, self.purged.append)
        files = module.files_in

        def counted(folder):
            for found in files(folder):
                self.examined += 1
                yield found

        monkeypatch.setattr(module, "files_in", counted)

    def delete(self, name, at):
        if not (path := self.root / name).exists():
            path.write_bytes(b"12345")
        assert self.trash.add(path, Instant(at))

    def delete_undated(self, name, at):
        (path := self.root / "trash" / name).write_bytes(b"12345")
        os.utime(path, ns=(at * 10**6, at * 10**6))

    def purge(self, before, now):
        return sum(size or 0 for size in self.trash.purge(Instant(before), Instant(now)))

    def has(self, name):
        return any(path.exists() for path in trash_paths(self.root, name))


@pytest.fixture
def box(tmp_path, monkeypatch):
    return Bin(tmp_path, monkeypatch)


def test_a_purge_examines_only_expired_files(box):
    for number in range(120):
        box.delete(f"f{number}", number * HOUR // 10)
    assert box.purge(2 * HOUR + 1, 12 * HOUR) == 20 * 5
    assert box.examined == 20
    assert [box.has(f"f{number}") for number in range(120)] == [False] * 20 + [True] * 100
    assert len(list(box.root.glob("trash/dated/*"))) == 10


def test_a_short_retention_does_not_wait_for_the_end_of_the_hour(box):
    box.delete("first", 10_000)
    box.purge(6_000, 11_000)
    box.delete("second", 15_000)
    box.purge(11_001, 16_001)
    assert (box.has("first"), box.has("second")) == (False, True)


def test_each_name_of_a_file_is_dated_by_its_own_deletion(box):
    (box.root / "a").write_bytes(b"12345")
    os.link(box.root / "a", box.root / "b")
    box.delete("a", 0)
    assert sum(box.trash.sizes()) == 0
    box.delete("b", 5 * HOUR)
    assert sum(box.trash.sizes()) == 5
    assert (box.purge(HOUR, 6 * HOUR), box.purged) == (0, ["a"])
    assert box.purge(6 * HOUR, 9 * HOUR) == 5


def test_a_search_follows_a_folder_that_is_closed_meanwhile(box):
    box.delete("a", 1_000)
    search = trash_paths(box.root, "a")
    next(search)
    box.purge(500, 2_000)
    assert any(path.exists() for path in search)


def test_many_undated_files_are_examined_once_an_hour(box, monkeypatch):
    monkeypatch.setattr(module, "_SMALL_FILES_MAX", 10)
    for number in range(40):
        box.delete_undated(f"f{number}", number * HOUR // 10)
    for minutes in range(0, 65, 5):
        box.purge(minutes * 60_000, 24 * HOUR + minutes * 60_000)
    assert (box.examined, len(box.purged)) == (80, 10)
    assert box.has("f10")


def test_freeing_takes_the_oldest_files_and_reads_each_once(box):
    for number in range(30):
        box.delete(f"new{number}", 9 * HOUR)
        box.delete(f"old{number}", HOUR)
        box.delete_undated(f"undated{number}", 0)
    for wanted in range(5, 65, 5):
        box.trash.free(lambda wanted=wanted: len(box.purged) >= wanted)
        assert box.examined == len(box.purged) == wanted
    assert [name[:3] for name in box.purged] == ["und"] * 30 + ["old"] * 30
    box.delete("later", 20 * HOUR)
    box.trash.free(lambda: False)
    assert not list(box.root.glob("trash/dated/*"))


def test_freeing_gives_up_on_files_that_free_nothing(box, monkeypatch):
    monkeypatch.setattr(module, "_FREED_FILES_MAX", 7)
    for number in range(20):
        box.delete(f"f{number}", 0)
    box.trash.free(lambda: False)
    assert len(box.purged) == 7


def test_a_file_is_not_added_without_space_for_a_folder(box):
    class Full(System):
        def make_directory(self, _path):
            raise OSError(errno.ENOSPC, "full")

    (box.root / "a").touch()
    assert not Trash(box.root, Full(), print).add(box.root / "a", Instant(0))
    with pytest.raises(FileNotFoundError):
        box.trash.add(box.root / "missing", Instant(0))


def test_sidecars_go_with_an_expired_folder(box):
    box.delete("a", 0)
    folder = box.root / f"trash/dated/{HOUR - 1}"
    (folder / "@eaDir").mkdir()
    for name in (".DS_Store", "._a", "@eaDir/a@SynoEAStream"):
        (folder / name).write_text("about a")
    box.purge(HOUR, 2 * HOUR)
    assert box.purged == ["a"]
    assert not folder.exists()


def test_foreign_folders_stay(box):
    box.delete("a", 0)
    foreign = [box.root / "trash/dated" / name for name in ("@eaDir", "²", f"{HOUR - 1}/other")]
    for folder in foreign:
        folder.mkdir()
    box.purge(HOUR, 2 * HOUR)
    assert box.purged == ["a"]
    assert all(folder.exists() for folder in foreign)
