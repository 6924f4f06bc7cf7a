"""MinIO's client `mc` against object lock."""

from __future__ import annotations

import pytest

from objstore.testing import S3Server
from tests import needs
from tests.clients.test_minio_tools import Mc


@pytest.mark.system
def test_mc_retention_and_legal_hold(tmp_path):
    needs.require("mc")
    with S3Server(syncs=False) as server:
        mc = Mc(tmp_path, server.endpoint_url, server.access_key, server.secret_key)
        mc("mb --with-lock s/vault")
        mc("retention set --default governance 30d s/vault")
        assert "30DAYS" in mc("retention info --default s/vault")
        mc("cp read.json s/vault/a")
        assert "GOVERNANCE" in mc("retention info s/vault/a")
        mc("retention set governance 1d s/vault/a", fails=True)
        mc("retention set --bypass governance 1d s/vault/a")
        mc("retention clear s/vault/a")
        assert "NO RETENTION" in mc("retention info s/vault/a")
        mc("retention clear --default s/vault")

        mc("legalhold set s/vault/a")
        assert "ON" in mc("legalhold info s/vault/a")
        mc("rm --versions --force --bypass s/vault/a", fails=True)
        mc("legalhold clear s/vault/a")
        mc("rm --purge --force s/vault/a", fails=True)
        mc("rm --versions --force s/vault/a")

        mc("cp --retention-mode compliance --retention-duration 1d read.json s/vault/b")
        mc("retention clear s/vault/b", fails=True)
        mc("rb --force s/vault", fails=True)
        assert [
            one["Key"] for one in server.client().list_object_versions(Bucket="vault")["Versions"]
        ] == ["b"]
