"""The backups of every release restore onto another number of drives, and release 0.5.0 restores a backup with one copy."""

from __future__ import annotations

import json
import shutil

import pytest

from tests.compatibility import test_coded_stores as coded
from tests.compatibility import test_compressed_stores as compressed
from tests.compatibility import test_service_stores as services
from tests.compatibility import test_snapshot_stores as snapshots
from tests.compatibility.released import RELEASES, differences, sample_path
from tests.compatibility.test_stores import verify_access, write_more
from tests.kit.machines.backup_steps import back_up, restore_into
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster, extract_release
from tests.kit.s3_twin.arena import quick_directory
from tests.needs import require
from tests.samples import write_service_stores, write_snapshot_stores
from tests.samples.write_full_stores import deployment, populate, state_of, unpack
from tests.tiers import extended

pytestmark = pytest.mark.system

RELEASE_0_5_0 = "776c96fe"


@pytest.fixture
def folder():
    with quick_directory() as directory:
        yield directory


def verify_state(store, expected, name="state"):
    state = state_of(store, 0)
    assert list(differences(expected[name], state)) == []
    assert state["contents"] == expected[name]["contents"]
    verify_access(store, 0, expected)


def verify_services(store, expected):
    services.verify_contents(store, expected)
    verify_access(store, 0, expected)
    services.verify_locks(store.client(0))
    services.verify_retired_versions(store, expected)


def verify_snapshots(store, expected):
    verify_state(store, expected, "backup state")
    snapshots.verify_snapshots(store, expected)
    snapshots.verify_links(store.client(0))
    snapshots.verify_table(store)


def verify_compression(store, expected):
    coded.verify_everything(store, expected)
    compressed.verify_compression(store, expected)
    compressed.verify_rate_limits(store)


VERIFY = {
    "fadf873": verify_state,
    "d37f80e8": verify_services,
    "a852f77c": verify_snapshots,
    "901fdc7c": coded.verify_everything,
    "a60ea06e": verify_compression,
    "776c96fe": coded.verify_everything,
}
CASES = [
    ("fadf873", "single", "multidrive", extended),
    ("fadf873", "multidrive", "single", pytest.param),
    ("d37f80e8", "single", "multidrive", pytest.param),
    ("d37f80e8", "multidrive", "single", extended),
    ("d37f80e8", "cluster", "multidrive", extended),
    ("a852f77c", "single", "six-drives", extended),
    ("a852f77c", "multidrive", "single", pytest.param),
    ("a852f77c", "cluster", "multidrive", extended),
    ("901fdc7c", "single", "multidrive", extended),
    ("901fdc7c", "six-drives", "multidrive", extended),
    ("901fdc7c", "coded-cluster", "six-drives", pytest.param),
    ("a60ea06e", "six-drives", "single", pytest.param),
    ("a60ea06e", "six-drive-cluster", "multidrive", extended),
    ("776c96fe", "single", "multidrive", extended),
    ("776c96fe", "multidrive", "six-drives", pytest.param),
    ("776c96fe", "cluster", "multidrive", extended),
]
"""The release, the deployment that it backed up, the deployment to restore, and the tier."""


def test_ci_restores_a_backup_of_every_release():
    assert {commit for commit, *_, tier in CASES if tier is pytest.param} == set(RELEASES)


def backup_of(commit, name, folder):
    """Return the newest backup in a sample. The samples of the first release have none, so that release makes it now."""
    unpack(sample_path(f"store-{name}.tar.xz", commit), folder)
    if commit == RELEASES[0]:
        require("release")
        with deployment(name, folder, services.NOW) as store:
            write_service_stores.back_up(store, extract_release(folder / "release", commit))
    return max((folder / "backup").glob("20*"))


def require_clean_check(store):
    store.stop(0)
    services.run(store, "check", *store.directories(0))


@pytest.mark.parametrize(("commit", "source", "target"), [tier(*case) for *case, tier in CASES])
def test_released_backup_restores_onto_other_drives(commit, source, target, folder):
    backup = backup_of(commit, source, folder / "sample")
    expected = json.loads((folder / "sample" / "expected.json").read_text(encoding="utf-8"))
    with deployment(target, folder / "restored", services.NOW) as store:
        output = restore_into(store, backup)
        assert ("The store survives the loss of any" in output) == (target != "single"), output
        store.start_all()
        VERIFY[commit](store, expected)
        write_more(store, expected)
        require_clean_check(store)


@pytest.mark.parametrize(("creator", "drives"), [("release", 4), extended("current", 1)])
def test_release_0_5_0_restores_a_backup_with_one_copy(creator, drives, folder):
    """It takes the backup for that of a cluster, which it restores into one directory."""
    require("release")
    release = extract_release(folder / "release", RELEASE_0_5_0)
    with MixedCluster(folder / "store", nodes=1, drives=drives) as store:
        store.start_all(release if creator == "release" else CURRENT, write_service_stores.OPTIONS)
        expected = populate(store)
        store.restart(0, CURRENT, write_service_stores.OPTIONS)
        s3 = store.client(0)
        write_service_stores.encrypt_objects(store, s3)
        expected["pinned"] = write_snapshot_stores.take_snapshots(store, s3)
        write_snapshot_stores.link_objects(s3)
        expected["state"] = state_of(store, 0)
        for _ in range(2):  # The second one has links to the first.
            backup = back_up(store, folder / "backups", "--one-copy")
    shutil.rmtree(store.folder)
    with MixedCluster(folder / "restored", nodes=1) as store:
        restore_into(store, backup, code=release)
        store.start_all(release)
        # Unlike in `verify_state`, the older code is the reader.
        assert list(differences(state_of(store, 0), expected["state"])) == []
        store.restart(0, CURRENT)
        verify_state(store, expected)
        store.restart(0, release)
        verify_access(store, 0, expected)
        snapshots.verify_snapshots(store, expected)
        snapshots.verify_links(store.client(0))
        write_more(store, expected)
        require_clean_check(store)
