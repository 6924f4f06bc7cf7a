"""The last release writes a standalone store and a backup, and the candidate takes over both. `make release` runs this."""

from __future__ import annotations

import pytest

from tests.compatibility.released import CANDIDATE, RELEASES, differences
from tests.compatibility.test_snapshot_stores import verify_links, verify_snapshots
from tests.compatibility.test_stores import verify_access, write_more
from tests.kit.machines.mixed_cluster import MixedCluster, extract_release
from tests.needs import require
from tests.samples import write_snapshot_stores as sample
from tests.samples.write_full_stores import populate, state_of
from tests.samples.write_service_stores import OPTIONS, back_up

pytestmark = [pytest.mark.system, pytest.mark.extended]


def run_candidate(store, *words):
    done = store.run(CANDIDATE, *map(str, words))
    assert done.returncode == 0, done.stdout + done.stderr


def take_over(store, expected):
    """Everything is as the release left it, and the store takes writes that survive a restart."""
    store.start_all(CANDIDATE)
    state = state_of(store, 0)
    assert list(differences(expected["state"], state)) == []
    assert state["contents"] == expected["state"]["contents"]
    verify_access(store, 0, expected)
    verify_snapshots(store, expected)
    verify_links(store.client(0))
    write_more(store, expected)
    changed = state_of(store, 0)
    store.restart(0, CANDIDATE)
    assert state_of(store, 0) == changed
    store.stop(0)
    run_candidate(store, "check", *store.directories(0))


@pytest.mark.parametrize("drives", [1, 4])
@pytest.mark.parametrize("commit", RELEASES[-2:])
def test_store_and_backup_of_the_last_release_are_complete_and_writable(commit, drives, tmp_path):
    require("release")
    release = extract_release(tmp_path / "release", commit)
    with MixedCluster(tmp_path / "store", nodes=1, drives=drives) as store:
        store.start_all(release, OPTIONS)
        expected, s3 = populate(store), store.client(0)
        expected["pinned"] = sample.take_snapshots(store, s3)
        sample.link_objects(s3)
        expected["state"] = state_of(store, 0)
        back_up(store, release)
        store.stop(0)
        take_over(store, expected)

    (backup,) = (store.folder / "backup").glob("20*")
    with MixedCluster(tmp_path / "restored", nodes=1, drives=drives) as restored:
        for path in restored.directories(0):
            path.mkdir(parents=True)
        targets = [f"--to={path}" for path in restored.directories(0)]
        run_candidate(restored, "restore", backup, *targets)
        take_over(restored, expected)
