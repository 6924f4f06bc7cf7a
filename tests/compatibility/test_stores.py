"""Stores that the release fadf873 wrote must open with the current code and stay writable.

`tests/samples/write_full_stores.py` generates them. Servers and clients run with their clocks set to shortly after the
samples were written, so that share links and session tokens are valid on any date.
"""

from __future__ import annotations

import json
from datetime import timedelta
from urllib.error import HTTPError
from urllib.parse import urlsplit
from urllib.request import Request

import pytest
from botocore.exceptions import ClientError

from tests.compatibility.released import SAMPLES, differences
from tests.kit.machines.mixed_cluster import CURRENT, http_get
from tests.kit.waiting import wait_until
from tests.needs import require
from tests.samples.write_full_stores import (
    DEPLOYMENTS,
    WRITTEN_AT,
    deployment,
    session_keys,
    state_of,
    unpack,
)
from tests.samples.write_stores import LARGE, PART, go_on_with_upload
from tests.tiers import system_rows

PREFIXES = {"public", "inline", "group", "managed", "role", "private"}
READABLE = {
    "alice": {"public", "inline", "group", "managed"},
    "alice session": {"public", "inline", "group", "managed"},
    "role session": {"public", "role"},
    "bob": PREFIXES,
    "inactive": set(),
}
"""The prefixes of the bucket `access` that each set of credentials may read."""


def read(s3, bucket, key):
    return s3.get_object(Bucket=bucket, Key=key)["Body"].read()


def readable_prefixes(s3):
    found = set()
    for prefix in PREFIXES:
        try:
            assert read(s3, "access", f"{prefix}/object") == prefix.encode()
            found.add(prefix)
        except ClientError as error:
            if error.response["ResponseMetadata"]["HTTPStatusCode"] != 403:
                raise
    return found


def follow_link(cluster, node, link):
    """Fetch a share link from a node. The signature covers the original host and port."""
    parts = urlsplit(link)
    url = f"{cluster.url(node)}{parts.path}?{parts.query}"
    return http_get(Request(url, headers={"Host": parts.netloc}))


def verify_access(cluster, node, expected):
    """Check that released credentials, policies and links grant exactly what they granted before."""
    keys, links = expected["keys"], expected["links"]
    found = {name: readable_prefixes(cluster.client(node, keys=keys[name])) for name in READABLE}
    assert found == READABLE
    sts = cluster.client(node, "sts", keys["alice"])
    assumed = session_keys(sts.assume_role(RoleArn=expected["role"], RoleSessionName="again"))
    assert readable_prefixes(cluster.client(node, keys=assumed)) == READABLE["role session"]
    assert follow_link(cluster, node, links["root"]) == LARGE
    assert follow_link(cluster, node, links["alice"]) == LARGE
    with pytest.raises(HTTPError, match="403"):
        follow_link(cluster, node, links["revoked"])
    assert http_get(f"{cluster.url(node)}/access/public/object") == b"public"
    with pytest.raises(HTTPError, match="403"):
        http_get(f"{cluster.url(node)}/access/private/object")


def write_more(cluster, expected):
    """Change released objects, uploads, buckets and users. Return the keys of a new user."""
    s3, iam = cluster.client(0, attempts=5), cluster.client(0, "iam")
    go_on_with_upload(s3)
    s3.put_object(Bucket="versions", Key="k", Body=LARGE[::-1])
    s3.delete_object(Bucket="objects", Key="large/SHA256")
    s3.delete_bucket(Bucket="empty")
    s3.put_bucket_tagging(Bucket="access", Tagging={"TagSet": [{"Key": "new", "Value": "tag"}]})
    alice = cluster.client(0, keys=expected["keys"]["alice"])
    alice.put_object(Bucket="access", Key="managed/new", Body=b"new")
    iam.tag_user(UserName="alice", Tags=[{"Key": "new", "Value": "tag"}])
    iam.create_user(UserName="carol")
    iam.add_user_to_group(GroupName="readers", UserName="carol")
    key = iam.create_access_key(UserName="carol")["AccessKey"]
    return key["AccessKeyId"], key["SecretAccessKey"]


@pytest.mark.parametrize("name", system_rows(DEPLOYMENTS, "cluster"))
def test_released_store_is_complete_and_writable(name, tmp_path):
    """All data, configurations, credentials and links are intact, also after more writes and a restart."""
    if name == "cluster":
        require("etcd")
    unpack(SAMPLES / f"store-{name}.tar.xz", tmp_path)
    expected = json.loads((tmp_path / "expected.json").read_text(encoding="utf-8"))
    with deployment(name, tmp_path, WRITTEN_AT + timedelta(minutes=10)) as cluster:
        cluster.start_all()
        last = cluster.nodes[-1]
        state = state_of(cluster, last)
        assert list(differences(expected["state"], state)) == []
        assert state["contents"] == expected["state"]["contents"]
        for node in cluster.nodes:
            verify_access(cluster, node, expected)

        carol = write_more(cluster, expected)
        changed = state_of(cluster, 0)
        cluster.stop(*cluster.nodes)
        cluster.start_all()

        assert state_of(cluster, last) == changed
        verify_access(cluster, last, expected)
        assert readable_prefixes(cluster.client(last, keys=carol)) == {"public", "group"}
        s3 = cluster.client(last)
        assert read(s3, "uploads", "open") == PART + b"the end"
        assert read(s3, "versions", "k") == LARGE[::-1]
        assert read(s3, "objects", "copy") == LARGE
        assert read(s3, "access", "managed/new") == b"new"
        if name == "cluster":
            wait_until(lambda: cluster.cluster_command(0, "check").returncode == 0, "a clean check")
        else:
            cluster.stop(0)
            checked = cluster.run(CURRENT, "check", *map(str, cluster.directories(0)))
            assert checked.returncode == 0, checked.stdout + checked.stderr
