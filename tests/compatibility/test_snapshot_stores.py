"""Stores and backups that the release a852f77c wrote must open with the current code, with the features of level 3 intact.

`tests/samples/write_snapshot_stores.py` generates them. Clocks are set as in `test_stores.py`.
"""

from __future__ import annotations

import json
from email.utils import parsedate_to_datetime

import pytest
from botocore.exceptions import ClientError
from minio.credentials import LdapIdentityProvider

from tests.compatibility.released import differences, sample_path
from tests.compatibility.test_service_stores import NOW, run, verify_integrity
from tests.compatibility.test_stores import read, verify_access, write_more
from tests.kit.clients.iceberg import appending
from tests.kit.machines.slapd import Slapd, password_of
from tests.needs import require
from tests.samples import write_snapshot_stores as sample
from tests.samples.write_full_stores import DEPLOYMENTS, deployment, state_of, unpack
from tests.tiers import extended, system_rows


@pytest.fixture(scope="module")
def ldap_options(tmp_path_factory):
    folder = tmp_path_factory.mktemp("ldap")
    with Slapd(folder) as slapd:
        yield sample.ldap_options(slapd, folder)


def unpack_sample(name, folder):
    """Extract a sample, and return its `expected.json`."""
    unpack(sample_path(f"store-{name}.tar.xz", "a852f77c"), folder)
    return json.loads((folder / "expected.json").read_text(encoding="utf-8"))


def history(store, keys):
    """Return the objects of the bucket `history` that a set of credentials sees."""
    s3 = store.client(store.nodes[-1], keys=keys, attempts=5)
    listed = s3.list_objects_v2(Bucket="history")["Contents"]
    assert s3.head_object(Bucket="history", Key="changed")["Metadata"] == sample.LONG_METADATA
    return {item["Key"]: read(s3, "history", item["Key"]) for item in listed}


def verify_snapshots(store, expected):
    """The second snapshot outlives the first one, and a later overwrite."""
    assert history(store, expected["pinned"]) == sample.STATES["first"]
    store.admin(0, f"{sample.SNAPSHOTS}/first", "DELETE")
    store.client(0).put_object(Bucket="history", Key="kept", Body=b"overwritten")
    assert history(store, sample.pinned_keys(store, "second")) == sample.STATES["second"]


def verify_links(s3):
    s3.delete_object(Bucket="linked", Key="source")
    s3.rename_object(Bucket="linked", Key="again", RenameSource="renamed")
    assert read(s3, "linked", "copy") == read(s3, "linked", "again") == sample.LINKED


def verify_table(store):
    """The commit has the server's time, because the catalog rejects a clock that is off by more than a minute."""
    date = store.client(0).list_buckets()["ResponseMetadata"]["HTTPHeaders"]["date"]
    commit = appending(2, parent=1)
    commit["updates"][0]["snapshot"]["timestamp-ms"] = int(
        parsedate_to_datetime(date).timestamp() * 1000
    )
    metadata = sample.iceberg(store, sample.TABLE, commit)["metadata"]
    assert [snapshot["snapshot-id"] for snapshot in metadata["snapshots"]] == [1, 2]


def verify_ldap_mappings(store):
    def sign_in(name):
        provider = LdapIdentityProvider(store.url(0), name, password_of(name))
        with provider._http_client:
            keys = provider.retrieve()
        return store.client(0, keys=(keys.access_key, keys.secret_key, keys.session_token))

    sign_in("alice").put_object(Bucket="linked", Key="by-alice", Body=b"staff")
    dave = sign_in("dave")
    assert read(dave, "linked", "by-alice") == b"staff"
    with pytest.raises(ClientError, match="AccessDenied"):
        dave.put_object(Bucket="linked", Key="by-dave")


def verify_everything(store, expected, released_state):
    state = state_of(store, store.nodes[-1])
    assert list(differences(released_state, state)) == []
    assert state["contents"] == released_state["contents"]
    # The release took this time from a snapshot with a slow clock. Java could not load that, so it is now put in order.
    table = expected["features"]["table"]
    table["last-updated-ms"] = table["metadata-log"][-1]["timestamp-ms"]
    assert list(differences(expected["features"], sample.features_of(store))) == []
    verify_access(store, store.nodes[-1], expected)
    verify_snapshots(store, expected)
    verify_links(store.client(0))
    verify_table(store)
    verify_ldap_mappings(store)


@pytest.mark.parametrize("name", system_rows(DEPLOYMENTS, "multidrive", "cluster"))
def test_released_store_keeps_its_snapshots_links_tables_and_mappings(name, tmp_path, ldap_options):
    """The check of the cluster passes only after the repairs that the release queued."""
    if name == "cluster":
        require("etcd")
    expected = unpack_sample(name, tmp_path)
    assert sample.files_with(tmp_path, sample.TRASHED)
    assert max(path.stat().st_nlink for path in sample.files_with(tmp_path, sample.LINKED)) >= 3
    with deployment(name, tmp_path, NOW) as store:
        store.start_all(options=ldap_options)
        verify_everything(store, expected, expected["state"])
        write_more(store, expected)
        verify_integrity(store, is_cluster=name == "cluster")


@pytest.mark.parametrize(
    "name", [*system_rows(("single", "cluster"), "cluster"), extended("multidrive")]
)
def test_released_backup_restores_its_snapshots_links_tables_and_mappings(
    name, tmp_path, ldap_options
):
    """The backup of a cluster becomes a store in one directory."""
    expected = unpack_sample(name, tmp_path / "sample")
    (backup,) = (tmp_path / "sample" / "backup").glob("20*")
    with deployment("single" if name == "cluster" else name, tmp_path / "restored", NOW) as store:
        for path in store.directories(0):
            path.mkdir(parents=True)
        run(store, "restore", backup, *(f"--to={path}" for path in store.directories(0)))
        store.start_all(options=ldap_options)
        verify_everything(store, expected, expected["backup state"])
