"""One use of the console and of each outside service through a server process. `tests/http/` has the details."""

from __future__ import annotations

import httpx
import pytest
import urllib3
from botocore.exceptions import ClientError
from minio.credentials import LdapIdentityProvider, WebIdentityProvider

from tests.kit.clients.browser import PAGE
from tests.kit.clients.issuer import running_issuer
from tests.kit.fakes.otlp_receiver import otlp_environment, otlp_receiver
from tests.kit.machines.mixed_cluster import ROOT_KEYS, MixedCluster
from tests.kit.machines.slapd import Slapd, group_dn, password_of
from tests.kit.machines.warm_server import WarmServer
from tests.kit.waiting import wait_until
from tests.needs import require


@pytest.fixture
def store(tmp_path):
    with MixedCluster(tmp_path / "store", nodes=1) as store:
        yield store


def start(store, settings=""):
    (file := store.folder / "settings.toml").write_text(settings)
    store.start_all(options=["--config", str(file), "--bucket", "data"])


def check_may_only_write(store, provider, **arguments):
    with urllib3.PoolManager() as pool:
        keys = provider(sts_endpoint=store.url(0), http_client=pool, **arguments).retrieve()
    s3 = store.client(0, keys=(keys.access_key, keys.secret_key, keys.session_token))
    s3.put_object(Bucket="data", Key="k")
    with pytest.raises(ClientError, match="AccessDenied"):
        s3.get_object(Bucket="data", Key="k")


def test_the_console_shows_buckets_after_a_sign_in(store):
    start(store)
    keys = dict(zip(("access_key", "secret_key"), ROOT_KEYS, strict=True))
    options = {"headers": PAGE, "trust_env": False, "timeout": None}
    with httpx.Client(base_url=store.console_url(0), **options) as browser:
        assert "<script" in browser.get("/").text
        assert browser.get("/api/v1/buckets").status_code == 401
        browser.post("/session", json=keys).raise_for_status()
        assert [one["name"] for one in browser.get("/api/v1/buckets").json()["buckets"]] == ["data"]


def test_an_oidc_token_gets_the_policy_of_its_claim(store):
    with running_issuer() as issuer:
        url = f"{issuer.url}/.well-known/openid-configuration"
        start(store, f'[[oidc_providers]]\nconfig_url = "{url}"\nclient_id = "store"\n')
        token = {"id_token": issuer.token(None, policy="writeonly")}
        check_may_only_write(store, WebIdentityProvider, jwt_provider_func=lambda: token)


def test_an_ldap_user_gets_the_policy_of_its_group(store, tmp_path):
    require("slapd")
    with Slapd(tmp_path) as slapd:
        start(store, "".join(f'{name} = "{value}"\n' for name, value in slapd.settings().items()))
        attachment = {"group": group_dn("Staff"), "attach": ["writeonly"]}
        store.admin(0, "ldap/policies", "POST", attachment)
        user = {"ldap_username": "alice", "ldap_password": password_of("alice")}
        check_may_only_write(store, LdapIdentityProvider, **user)


def test_a_request_reaches_the_trace_collector():
    with (
        otlp_receiver() as (port, spans),
        WarmServer(arguments=["--traces"], environment=otlp_environment(port)) as server,
    ):
        server.client().list_buckets()
        span = wait_until(lambda: next((one for one in spans if "ListBuckets" in one.name), None))
        assert not span.is_error
