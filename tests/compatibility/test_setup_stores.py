"""Stores and backups that the release 776c96fe wrote must open with the current code, with the features of level 6 intact.

`tests/samples/write_setup_stores.py` generates them. Clocks are set as in `test_stores.py`.
"""

from __future__ import annotations

import json

import pytest
from botocore.exceptions import ClientError

from tests.compatibility.released import differences, sample_path
from tests.compatibility.test_coded_stores import verify_everything
from tests.compatibility.test_service_stores import NOW, run, verify_integrity
from tests.compatibility.test_stores import read, write_more
from tests.needs import require
from tests.samples import write_setup_stores as sample
from tests.samples.write_full_stores import deployment, unpack
from tests.tiers import extended

pytestmark = pytest.mark.system


def unpack_sample(name, folder):
    """Extract a sample, and return its `expected.json`."""
    unpack(sample_path(f"store-{name}.tar.xz", "776c96fe"), folder)
    return json.loads((folder / "expected.json").read_text(encoding="utf-8"))


def is_accepted(store, keys):
    try:
        read(store.client(0, keys=keys, attempts=5), sample.BUCKET, "key")
    except ClientError as error:
        if error.response["Error"]["Code"] != "InvalidAccessKeyId":
            raise
        return False
    return True


def verify_oidc_key(store, expected):
    """The key still has the policy of its session, and belongs to its user."""
    keys = expected["OIDC key"]
    assert is_accepted(store, keys)
    with pytest.raises(ClientError, match="AccessDenied"):
        store.client(0, keys=keys).put_object(Bucket=sample.BUCKET, Key="denied")
    run(store, "key", "remove", "oidc:job", keys[0], "--url", store.url(0))
    assert not is_accepted(store, keys)


def verify_setup(store, folder):
    """The start has not restored the revoked key, and the store knows which users the file declared."""
    assert all(is_accepted(store, keys) for keys in sample.KEYS.values())
    assert not is_accepted(store, sample.REVOKED_KEY)
    run(store, "apply", sample.write_setup_file(folder, sample.SETUP), "--url", store.url(0))
    users = {user["UserName"] for user in store.client(0, "iam").list_users()["Users"]}
    assert {"alice", "app"} <= users
    assert not {"leaver", "revoked"} & users
    assert is_accepted(store, sample.KEYS["service account"])


@pytest.mark.parametrize("name", [extended("single"), "multidrive", "cluster"])
def test_released_store_keeps_its_setup_oidc_key_and_backup_record(name, tmp_path):
    if name == "cluster":
        require("etcd")
    expected = unpack_sample(name, tmp_path)
    assert expected["backup"]["finished"]
    with sample.provider_and_setup() as (_, options), deployment(name, tmp_path, NOW) as store:
        store.start_all(options=options)
        verify_everything(store, expected)
        assert list(differences(expected["backup"], sample.backup_status_of(store))) == []
        verify_oidc_key(store, expected)
        verify_setup(store, tmp_path)
        write_more(store, expected)
        verify_integrity(store, is_cluster=name == "cluster")


@pytest.mark.parametrize("name", [extended("single"), extended("multidrive"), "cluster"])
def test_released_backup_restores_its_setup_and_oidc_key(name, tmp_path):
    """The backup of a cluster becomes a store in one directory."""
    expected = unpack_sample(name, tmp_path / "sample")
    _, backup = sorted((tmp_path / "sample" / "backup").glob("20*"))
    target = "single" if name == "cluster" else name
    with (
        sample.provider_and_setup() as (_, options),
        deployment(target, tmp_path / "restored", NOW) as store,
    ):
        for path in store.directories(0):
            path.mkdir(parents=True)
        run(store, "restore", backup, *(f"--to={path}" for path in store.directories(0)))
        store.start_all(options=options)
        verify_everything(store, expected)
        verify_oidc_key(store, expected)
        verify_setup(store, tmp_path)
