"""Stores and backups that the release d37f80e8 wrote must open with the current code, with all data services intact.

`tests/samples/write_service_stores.py` generates them. Clocks are set as in `test_stores.py`.
"""

from __future__ import annotations

import json
from datetime import timedelta

import pytest
from botocore.exceptions import ClientError

from tests.compatibility.released import differences, sample_path
from tests.compatibility.test_stores import read, verify_access, write_more
from tests.kit.clients.change_feed import read_feed
from tests.kit.machines.mixed_cluster import CURRENT
from tests.kit.waiting import wait_until
from tests.needs import require
from tests.samples import write_service_stores as sample
from tests.samples.write_full_stores import DEPLOYMENTS, WRITTEN_AT, deployment, state_of, unpack
from tests.tiers import extended, system_rows

NOW = WRITTEN_AT + timedelta(minutes=10)


def unpack_sample(name, folder):
    """Extract a sample, and return its `expected.json`."""
    unpack(sample_path(f"store-{name}.tar.xz", "d37f80e8"), folder)
    return json.loads((folder / "expected.json").read_text(encoding="utf-8"))


def verify_contents(store, expected):
    """Check every version with its bytes, lock and encryption, and all configurations, targets and master keys."""
    last = store.nodes[-1]
    state = state_of(store, last)
    assert list(differences(expected["state"], state)) == []
    assert state["contents"] == expected["state"]["contents"]
    assert list(differences(expected["services"], sample.services_of(store, last))) == []
    assert sample.partitions_of(store) == expected["partitions"]


def verify_locks(s3):
    versions = s3.list_object_versions(Bucket="locked")["Versions"]
    assert [version["Key"] for version in versions] == ["compliance", "governance", "held"]
    for version in versions:
        with pytest.raises(ClientError, match="AccessDenied"):
            s3.delete_object(Bucket="locked", Key=version["Key"], VersionId=version["VersionId"])


def verify_retired_versions(store, expected):
    result = sample.restore(store, expected["before retirement"])
    assert (result["exact"], result["restored"], result["failed"]) == (True, 2, 0)
    s3 = store.client(store.nodes[-1])
    assert {key: read(s3, "retired", key) for key in sample.RETIRED} == sample.RETIRED


def verify_bucket_defaults(s3):
    """Check that the stored settings apply to new objects."""
    assert s3.put_object(Bucket="encrypted", Key="new")["ServerSideEncryption"] == "AES256"
    assert 'rule-id="old"' in s3.put_object(Bucket="spread", Key="new")["Expiration"]
    s3.put_object(Bucket="locked", Key="new")
    assert s3.head_object(Bucket="locked", Key="new")["ObjectLockMode"] == "GOVERNANCE"


def run(store, *words):
    done = store.run(CURRENT, *map(str, words))
    assert done.returncode == 0, done.stdout + done.stderr


def verify_integrity(store, *, is_cluster):
    """A cluster is checked while it runs, and may first have to finish repairs. A standalone server is stopped."""
    if is_cluster:
        wait_until(
            lambda: store.cluster_command(0, "check").returncode == 0, "a clean check", every_s=2
        )
    else:
        store.stop(0)
        run(store, "check", *store.directories(0))


# CI starts the clusters of the releases before and after this one.
@pytest.mark.parametrize(
    "name", [extended(one) if one == "cluster" else one for one in DEPLOYMENTS]
)
def test_released_store_keeps_its_data_services(name, tmp_path):
    if name == "cluster":
        require("etcd")
    expected = unpack_sample(name, tmp_path)
    assert (len(set(expected["partitions"])) > 1) == (name == "cluster")
    with sample.webhook(name, 200) as events, deployment(name, tmp_path, NOW) as store:
        store.start_all()
        verify_contents(store, expected)
        verify_access(store, store.nodes[-1], expected)
        changes = read_feed(store, 0, "events", expected["token"])[0]
        assert list(differences(expected["changes"], changes)) == []
        verify_locks(store.client(0))
        verify_retired_versions(store, expected)
        verify_bucket_defaults(store.client(0))
        write_more(store, expected)
        wait_until(lambda: events, "the event that the release could not deliver")
        assert set(events) == {(f"Bearer {sample.WEBHOOK_TOKEN}", "undelivered")}
        verify_integrity(store, is_cluster=name == "cluster")


@pytest.mark.parametrize(
    "name", [*system_rows(("single", "cluster"), "cluster"), extended("multidrive")]
)
def test_released_backup_restores_completely(name, tmp_path):
    """The backup of a cluster becomes a store in one directory."""
    expected = unpack_sample(name, tmp_path / "sample")
    (backup,) = (tmp_path / "sample" / "backup").glob("20*")
    layout = "single" if name == "cluster" else name
    with sample.webhook(name, 200), deployment(layout, tmp_path / "restored", NOW) as store:
        for path in store.directories(0):
            path.mkdir(parents=True)
        run(store, "restore", backup, *(f"--to={path}" for path in store.directories(0)))
        store.start_all()
        verify_contents(store, expected)
        verify_access(store, 0, expected)
        verify_locks(store.client(0))
        verify_retired_versions(store, expected)
