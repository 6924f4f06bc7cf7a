"""Revocations must survive when the release fadf873 rewrites a record without the fields that it does not know."""

from __future__ import annotations

from urllib.error import HTTPError

import pytest
from botocore.exceptions import ClientError

from tests.kit.machines.mixed_cluster import MixedCluster, http_get

pytestmark = pytest.mark.system


def test_rewritten_user_keeps_sessions_and_links_as_they_were(release, tmp_path):
    """The release drops `AccessKey.deactivations`. That must neither revive old credentials nor end later ones."""
    with MixedCluster(tmp_path, nodes=1) as server:
        server.start_all()
        s3, iam = server.client(0, attempts=3), server.client(0, "iam", attempts=3)
        s3.create_bucket(Bucket="box")
        s3.put_object(Bucket="box", Key="key", Body=b"data")
        iam.create_user(UserName="eve")
        iam.attach_user_policy(UserName="eve", PolicyArn="arn:aws:iam::aws:policy/readwrite")
        created = iam.create_access_key(UserName="eve")["AccessKey"]
        keys = created["AccessKeyId"], created["SecretAccessKey"]

        def issue():
            found = server.client(0, "sts", keys).get_session_token()["Credentials"]
            session = [found[name] for name in ("AccessKeyId", "SecretAccessKey", "SessionToken")]
            link = server.admin(0, "shares", "POST", {"bucket": "box", "key": "key"}, keys)["url"]
            return server.client(0, keys=session), link

        revoked_session, revoked_link = issue()
        for status in ("Inactive", "Active"):
            iam.update_access_key(UserName="eve", AccessKeyId=keys[0], Status=status)
        session, link = issue()
        server.restart(0, release)
        iam.tag_user(UserName="eve", Tags=[{"Key": "team", "Value": "a"}])
        server.restart(0)

        with pytest.raises(ClientError, match="403"):
            revoked_session.head_object(Bucket="box", Key="key")
        with pytest.raises(HTTPError, match="403"):
            http_get(revoked_link)
        session.head_object(Bucket="box", Key="key")
        assert http_get(link) == b"data"
