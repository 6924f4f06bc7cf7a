"""MinIO's client `mc` against the master keys."""

from __future__ import annotations

import pytest

from objstore.testing import S3Server
from tests import needs
from tests.clients.test_minio_tools import Mc


@pytest.mark.system
def test_mc_admin_kms(tmp_path):
    needs.require("mc")
    with S3Server(buckets="box", syncs=False) as server:
        mc = Mc(tmp_path, server.endpoint_url, server.access_key, server.secret_key)
        mc("admin kms key status s app", fails=True)
        mc("admin kms key create s app")
        mc("admin kms key create s app", fails=True)
        listed = mc("admin kms key list s")
        assert ("app" in listed, "objstore-default" in listed) == (True, True)
        assert "Decryption ✔" in mc("admin kms key status s app")
        mc("cp --enc-kms s/box=app read.json s/box/a")
        assert server.client().head_object(Bucket="box", Key="a")["SSEKMSKeyId"] == "app"
