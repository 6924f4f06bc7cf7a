"""An OIDC provider in the settings of a cluster."""

from __future__ import annotations

import pytest
import urllib3
from minio.credentials import WebIdentityProvider

from tests.e2e.test_ldap import allows
from tests.kit.clients.issuer import running_issuer
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.mixed_cluster import ROOT_KEYS, MixedCluster
from tests.kit.s3_twin.arena import quick_directory
from tests.needs import require

pytestmark = pytest.mark.system


def test_a_session_from_one_node_has_its_policies_on_all():
    require("etcd")
    with (
        running_issuer() as issuer,
        quick_directory() as folder,
        MixedCluster(folder, tuned=SMALL) as cluster,
    ):
        url = f"{issuer.url}/.well-known/openid-configuration"
        (folder / "oidc.toml").write_text(
            f'[[oidc_providers]]\nconfig_url = "{url}"\nclient_id = "store"\n'
        )
        cluster.start_all(options=["--config", str(folder / "oidc.toml")])
        cluster.client(0, keys=ROOT_KEYS, attempts=10).create_bucket(Bucket="data")
        token = {"id_token": issuer.token(None, policy="writeonly")}
        with urllib3.PoolManager() as pool:
            found = WebIdentityProvider(
                jwt_provider_func=lambda: token, sts_endpoint=cluster.url(1), http_client=pool
            ).retrieve()
        issuer.status = 503
        for node in cluster.nodes:
            s3 = cluster.client(
                node, keys=(found.access_key, found.secret_key, found.session_token), attempts=10
            )
            assert [allows(s3, verb, "shared") for verb in ("put", "get")] == [True, False]
