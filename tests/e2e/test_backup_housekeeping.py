"""The order and the removal of old backups, in a folder that the operator and other programs also use."""

from __future__ import annotations

import errno
import os
import shutil

import msgspec
import pytest

from objstore.backup.creating.create import create_backup
from objstore.backup.creating.folder import Request
from objstore.backup.manifest import MANIFEST_NAME
from objstore.backup.restoring.restore import restore_backup
from objstore.cli.backup import backup
from objstore.operating_system.clock import SystemClock
from tests.e2e.test_backup_damage import folders, make_store, run

pytestmark = pytest.mark.system

YEAR_MS = 365 * 86_400_000


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    """A stopped store, which no test changes."""
    return make_store([tmp_path_factory.mktemp("housekeeping") / "store"])[0]


@pytest.fixture
def night(store, tmp_path, monkeypatch):
    """Make a backup into `tmp_path`, with a clock that is wrong by some years."""
    monkeypatch.setattr(os, "sync", lambda: None)
    now = SystemClock.now

    def back_up(keep=0, years=0, more=(), to=tmp_path):
        with monkeypatch.context() as patch:
            patch.setattr(SystemClock, "now", lambda clock: now(clock) + years * YEAR_MS)
            return create_backup([store, *more], Request(to, keep=keep)).folder

    return back_up


def edit(folder, **changes):
    """Change the keys of a manifest. None removes one."""
    fields = msgspec.json.decode((folder / MANIFEST_NAME).read_bytes()) | changes
    kept = {key: value for key, value in fields.items() if value is not None}
    (folder / MANIFEST_NAME).write_bytes(msgspec.json.encode(kept))


@pytest.mark.parametrize("without_sequence", [(), (0, 1, 2), (2,)])
def test_the_order_survives_clock_jumps(night, tmp_path, without_sequence):
    made = []
    for number, years in enumerate((5, -5, 0) if len(without_sequence) != 1 else (0, 0, 1)):
        made.append(night(years=years))
        if number in without_sequence:
            edit(made[-1], sequence=None)
    assert folders(tmp_path) == made
    new = night(keep=2, years=-1)
    assert folders(tmp_path) == [made[-1], new]


def test_an_old_backup_from_another_folder_stays_old(night, tmp_path):
    old = [night(years=-1, to=tmp_path / "archive") for _ in range(2)][-1]
    yesterday = night()
    old.rename(tmp_path / old.name)
    new = night(keep=2)
    assert folders(tmp_path) == [yesterday, new]


def test_links_copies_and_foreign_entries_neither_count_nor_go(night, tmp_path):
    named = night().rename(tmp_path / "before-upgrade")
    old, older, yesterday = night(), night(), night()
    for name, changes in {
        "2001-01-01T00-00-00Z": {},
        "zz-copy": {},
        "2002-01-01T00-00-00Z": {"store": "another"},
        "2003-01-01T00-00-00Z": {"format_version": 99},
        "2004-01-01T00-00-00Z": {"made": "damaged"},
    }.items():
        edit(shutil.copytree(yesterday, tmp_path / name), **changes)
    for name in ("latest", "2005-01-01T00-00-00Z", "2005-01-01T00-00-00Z.part"):
        (tmp_path / name).symlink_to(named)
    (tmp_path / "dangling").symlink_to("nowhere")
    (tmp_path / "loop").symlink_to("loop")
    (tmp_path / "2006-01-01T00-00-00Z.part").write_text("a file")
    for name in ("2007-01-01T00-00-00Z.part/notes", "2008-01-01T00-00-00Z.part/1/photo"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "lost+found").mkdir()
    os.mkfifo(tmp_path / "lost+found" / MANIFEST_NAME)
    before = set(tmp_path.iterdir())
    new = night(keep=3)
    assert set(tmp_path.iterdir()) == before - {old} | {new}
    assert (older / MANIFEST_NAME).exists()
    assert (named / MANIFEST_NAME).exists()


def test_the_folder_can_be_a_link(night, tmp_path):
    (tmp_path / "real").mkdir()
    (tmp_path / "link").symlink_to("real")
    made = [night(keep=1, to=tmp_path / "link") for _ in range(2)]
    assert folders(tmp_path / "link") == made[1:]


@pytest.mark.parametrize("lost", ["shards/*/*", "catalog/map", "control.sqlite"])
def test_a_backup_that_has_lost_files_does_not_count(night, tmp_path, lost):
    good, damaged = night(), night()
    next(damaged.glob(f"1/{lost}")).unlink()
    new = night(keep=2)
    assert folders(tmp_path) == [good, damaged, new]


@pytest.mark.parametrize("rotten", ["shards/*/*", "catalog/*.pack"])
def test_an_incomplete_backup_leaves_one_that_is_really_intact(night, tmp_path, rotten):
    _, good, damaged = night(), night(), night()
    path = next(damaged.glob(f"1/{rotten}"))
    content = path.read_bytes()
    path.unlink()  # It is shared with the others.
    path.write_bytes(content[:-1] + bytes([content[-1] ^ 1]))
    new = night(keep=1, more=[tmp_path.parent / "unmounted"])
    assert folders(tmp_path) == [good, damaged, new]


def test_a_failed_removal_is_a_warning_and_the_next_run_ends_it(
    night, store, tmp_path, monkeypatch
):
    night()

    def refuse(*_, **__):
        raise PermissionError(1, "Operation not permitted")

    with monkeypatch.context() as patch:
        patch.setattr(os, "rmdir", refuse)
        for _ in range(2):
            code, errors = run(backup, store, "--to", tmp_path, "--keep", 1)
            assert (code, "cannot be removed" in errors, len(folders(tmp_path))) == (0, True, 1)
    new = night(keep=1)
    assert list(tmp_path.iterdir()) == [new]


def test_a_failed_trial_restore_removes_nothing(night, store, tmp_path, monkeypatch):
    old = night()

    def full(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(shutil, "copyfile", full)
    code, errors = run(backup, store, "--to", tmp_path, "--keep", 1, "--trial-restore", tmp_path)
    assert (code, "trial restore: " in errors, folders(tmp_path)[0]) == (1, True, old), errors


def test_a_restore_reads_the_copy_of_a_damaged_manifest(night, tmp_path):
    folder = night()
    (folder / MANIFEST_NAME).write_bytes(b"{")
    restored = restore_backup(folder, [tmp_path / "restored"])
    assert (restored.warnings, restored.unreadable) == ([], [])
    assert [f"{MANIFEST_NAME} is damaged" in one for one in restored.replica_warnings] == [True]
