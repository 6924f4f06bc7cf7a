"""`backup` and `restore` are killed with SIGKILL at seeded points.

A first run lists the command's changes to files. Each further run starts from the same state, and is killed before one of them.
"""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import signal
import subprocess
from collections import Counter
from pathlib import Path
from random import Random
from typing import NamedTuple

import pytest

from objstore.backup.manifest import MANIFEST_NAME
from objstore.backup.shards.unfinished import MARKER_NAME
from tests.kit.contents import noise
from tests.kit.machines.backup_steps import FORMS, back_up, restore_into, restore_words, tiny_store
from tests.kit.machines.fork_server import run_program
from tests.kit.machines.layouts import TINY
from tests.kit.machines.mixed_cluster import CURRENT, node_environment
from tests.kit.machines.tuning import BUSY_MACHINE
from tests.kit.s3_twin.arena import quick_directory
from tests.samples.write_stores import contents_of
from tests.tiers import scaled

pytestmark = pytest.mark.system

SEED = int(os.environ.get("OBJSTORE_SEED", "20270108"))
KILLS = int(os.environ.get("OBJSTORE_KILLS", scaled(2, 40)))
"""For each test, in addition to its fixed kinds of steps."""
DRIVES, KEEP, OBJECTS = 3, 2, 6

WRITE_SHARD, REMOVE_OLD_SHARD = "open shard", "os.remove N-N-N-N"
PUBLISH, WRITE_IDENTITY = f"os.rename {MANIFEST_NAME}", "os.rename objstore-drive.json"


class Source(NamedTuple):
    """A stopped store that has changed since its backups."""

    directories: list[Path]
    contents: dict
    series: dict[str, Path]
    """A folder with `KEEP` backups, for each form."""
    saved_contents: dict
    """What clients read at the time of the last of those."""


def write_round(s3, number):
    """Each round replaces some objects, so that every backup has shards of its own and shards of the previous one."""
    for index in range(number * OBJECTS // 2, (number + 2) * OBJECTS // 2):
        s3.put_object(
            Bucket="data", Key=f"large-{index}", Body=noise(140_000, 100 * number + index)
        )
    s3.put_object(Bucket="data", Key=f"small-{number}", Body=b"small")


@pytest.fixture(scope="module")
def source():
    with quick_directory() as folder, tiny_store(folder / "store", DRIVES) as store:
        store.start_all()
        s3, series = store.client(0), {form: folder / form for form in FORMS}
        s3.create_bucket(Bucket="data")
        for number in range(KEEP):
            write_round(s3, number)
            for form, options in FORMS.items():
                back_up(store, series[form], *options)
        saved = contents_of(s3)
        write_round(s3, KEEP)
        contents = contents_of(s3)
        store.stop(0)
        yield Source(store.directories(0), contents, series, saved)


@pytest.fixture
def home():
    with quick_directory() as folder:
        shutil.copy(Path(__file__).with_name("kill_points.py"), folder / "sitecustomize.py")
        yield folder


def run(home, words, kill_at=""):
    """Run a command to its successful end, or to the point `kill_at`. `home / "backups"` is on another disk for it."""
    environment = node_environment(CURRENT) | {
        "PYTHONPATH": str(home),
        "TMPDIR": str(home),
        "STEPS_LOG": str(home / "steps"),
        "OTHER_DISK": str(home / "backups"),
        "KILL_AT": kill_at,
    }
    done = run_program(words, environment, tuned=TINY | BUSY_MACHINE)
    assert done.returncode == (-signal.SIGKILL if kill_at else 0), done.stdout + done.stderr
    return done


def kill_points(home, name, *always):
    """Choose among the steps of the last run. Each kind in `always` gets a point in its second half.

    The others take turns among the kinds of steps, because a choice among all steps would seldom hit the few renames.
    """
    rng, counts = Random(f"{SEED} {name}"), Counter((home / "steps").read_text().splitlines())
    points = [f"{rng.randint(counts[kind] // 2 + 1, counts[kind])} {kind}" for kind in always]
    kinds = rng.sample(sorted(counts), len(counts))
    for number in range(KILLS):
        kind = kinds[number % len(kinds)]
        points.append(f"{rng.randint(1, counts[kind])} {kind}")
    for point in dict.fromkeys(points):
        print(f"OBJSTORE_SEED={SEED}: the kill comes before: {point}")  # noqa: T201 - shown after a failure
        yield point


def digests(folder):
    files = (path for path in folder.rglob("*") if path.is_file())
    return {path.relative_to(folder): hashlib.sha256(path.read_bytes()).digest() for path in files}


def shard_files(folder):
    """Return the content and the identity of each shard file. An inode number alone could have been reused."""
    return {
        path.relative_to(folder): (path.read_bytes(), path.stat().st_ino, path.stat().st_mtime_ns)
        for path in folder.glob("*/shards/*/*")
    }


def restored_contents(home, backup):
    with tiny_store(home / "restored", 1) as store:
        restore_into(store, backup)
        store.start_all()
        contents = contents_of(store.client(0))
    shutil.rmtree(store.folder)
    return contents


def verify_finished_backups(home, source, earlier):
    """Only a finished new backup lets --keep remove the oldest one. Everything with a backup's name is whole."""
    found = set((home / "backups").glob("*Z"))
    new = found - earlier.keys()
    assert found >= set(sorted(earlier)[1 if new else 0 :])
    for backup in new:
        assert restored_contents(home, backup) == source.contents
    if earlier:
        assert restored_contents(home, max(earlier)) == source.saved_contents
    for backup in found - new:
        assert digests(backup) == earlier[backup]


def continue_backup(home, source, words):
    """Run the backup again. Return the number of shard files that it has taken over from the killed run."""
    to, left = home / "backups", {}
    for part in to.glob("*.part"):
        # A manifest without the marker is that of a backup which --keep was removing.
        if (part / MARKER_NAME).exists() or not (part / MANIFEST_NAME).exists():
            left |= shard_files(part)
    count = len([*to.glob("*Z")])
    backup = Path(json.loads(run(home, words).stdout)["folder"])
    assert sorted(to.iterdir()) == sorted(to.glob("*Z"))
    assert len([*to.iterdir()]) == min(count + 1, KEEP)
    saved = shard_files(backup)
    whole = [name for name in left.keys() & saved.keys() if left[name][0] == saved[name][0]]
    assert [name for name in whole if left[name] != saved[name]] == [], "copied again"
    assert restored_contents(home, backup) == source.contents
    return len(whole)


@pytest.mark.parametrize("position", ["first", "later"])
@pytest.mark.parametrize("form", FORMS)
def test_a_killed_backup_harms_no_other_and_is_continued(source, home, form, position):
    to = home / "backups"
    words = ["backup", *source.directories, f"--to={to}", f"--keep={KEEP}", "--json", *FORMS[form]]

    def reset():
        shutil.rmtree(to, ignore_errors=True)
        if position == "later":  # Unlike `copytree`, this keeps the hard links between backups.
            subprocess.run(["cp", "-a", source.series[form], to], check=True)

    reset()
    earlier = {backup: digests(backup) for backup in to.glob("*Z")}
    run(home, words)
    continued = 0
    ending = PUBLISH if position == "first" else REMOVE_OLD_SHARD
    for point in kill_points(home, f"{form} {position}", WRITE_SHARD, ending):
        reset()
        run(home, words, point)
        verify_finished_backups(home, source, earlier)
        continued += continue_backup(home, source, words)
        assert all(digests(one) == earlier[one] for one in earlier if one.exists())
    assert continued


def contents_if_started(store):
    """Return what a server on the store's directories serves, or None if it refuses to start."""
    try:
        store.start_all()
    except RuntimeError:
        log = store.log(0)
        assert str(store.folder) in log, log
        assert "Traceback" not in log, log
        return None
    return contents_of(store.client(0))


@pytest.mark.parametrize(
    ("form", "drives"),
    [("one-copy", 1), ("one-copy", 4), ("all-drives", DRIVES), ("all-drives", 2)],
)
def test_no_server_starts_on_a_part_of_a_killed_restore(source, home, form, drives):
    backup = max(source.series[form].glob("*Z"))
    before = digests(backup)
    with tiny_store(home / "whole", drives) as store:
        run(home, restore_words(store, backup))
        assert contents_if_started(store) == source.saved_contents
    for point in kill_points(home, f"{form} {drives}", WRITE_SHARD, WRITE_IDENTITY):
        with tiny_store(home / "killed", drives) as store:
            run(home, restore_words(store, backup), point)
            # Until the first file exists, the directories are as empty as before the command.
            if digests(store.folder):
                assert contents_if_started(store) in (None, source.saved_contents)
        shutil.rmtree(store.folder)
    assert digests(backup) == before
