"""A real Keycloak, and the same `MINIO_IDENTITY_OPENID_*` variables for a real MinIO and for `objstore-node server`."""

from __future__ import annotations

import base64
import hashlib
import html
import json
import re
import subprocess
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from urllib.parse import urlencode, urljoin

import jwt
import pytest
import urllib3
from minio.credentials import ClientGrantsProvider, WebIdentityProvider

from objstore.config.oidc import OidcSettings
from objstore.operating_system.clock import SystemClock
from objstore.testing.ports import free_port
from tests.e2e.test_ldap import allows, client, like_minio, mc, reads, under
from tests.kit.clients.minio_admin import allow, deny, policy
from tests.kit.machines.minio_server import MinioServer
from tests.kit.waiting import wait_until
from tests.needs import program, require

pytestmark = [pytest.mark.system, pytest.mark.extended]

USERS = {
    "ann": (["staff"], ["red", "blue"]),
    "bob": (["staff", "no-writes", "undefined"], ["blue"]),
    "carol": (["readonly, writeonly"], []),
    "dave": (["staff"], []),
    "erin": (["STAFF", "AdministratorAccess"], []),
    "frank": ([], ["red"]),
}
"""The policy claim and the groups of each user."""
VARIABLES = ("jwt:preferred_username", "jwt:sub", "jwt:email", "jwt:nickname", "aws:username")
CONDITIONS = {
    "any": ("ForAnyValue:StringEquals", "jwt:groups", "red"),
    "all": ("ForAllValues:StringEquals", "jwt:groups", "blue"),
    "plain": ("StringEquals", "jwt:groups", "blue"),
    "not": ("StringNotEquals", "jwt:groups", "red"),
    "mail": ("StringLike", "jwt:email", "a*@example.com"),
    "audience": ("StringEquals", "jwt:aud", "minio"),
    "scope": ("StringLike", "jwt:scope", "*profile*"),
    "type": ("StringEquals", "aws:principaltype", "AssumedRole"),
}
POLICIES = {
    "staff": policy(
        allow("s3:GetObject", "s3:PutObject", Resource=under("shared")),
        *(allow("s3:GetObject", Resource=under(f"${{{name}}}")) for name in VARIABLES),
        *(reads(prefix, *condition) for prefix, condition in CONDITIONS.items()),
    ),
    "no-writes": policy(deny("s3:PutObject", Resource=under("*"))),
}
FORM = {"Content-Type": "application/x-www-form-urlencoded"}


def send(url, form=None, **headers):
    method, body = ("GET", None) if form is None else ("POST", urlencode(form))
    with urllib3.PoolManager(retries=False, timeout=120) as pool:
        return pool.request(method, url, body=body, headers=FORM | headers)


def realm():
    def mapper(kind, claim, places):
        config = {
            "claim.name": claim,
            "user.attribute": "policy",
            "multivalued": "true",
            "full.path": "false",
        }
        config |= {f"{place}.token.claim": "true" for place in places}
        return {
            "name": claim,
            "protocol": "openid-connect",
            "protocolMapper": f"oidc-{kind}-mapper",
            "config": config,
        }

    places = dict.fromkeys(("minio", "app", "other"), ("id", "access")) | {"info": ("userinfo",)}
    clients = [
        {
            "clientId": name,
            "secret": f"{name}-secret",
            "directAccessGrantsEnabled": True,
            "redirectUris": ["http://127.0.0.1/oauth_callback"],  # Matches any port.
            "protocolMappers": [
                mapper("usermodel-attribute", "s3/policies", where),
                mapper("group-membership", "groups", where),
            ],
        }
        for name, where in places.items()
    ]
    users = [
        {
            **dict.fromkeys(("username", "firstName", "lastName"), name),
            "id": f"id-of-{name}",
            "enabled": True,
            "email": f"{name}@example.com",
            "credentials": [{"type": "password", "value": "password"}],
            "attributes": {"policy": policies},
            "groups": groups,
            # Without a role, an access token has no `aud`.
            "realmRoles": [] if name == "dave" else ["default-roles-staff"],
        }
        for name, (policies, groups) in USERS.items()
    ]
    settings = {"realm": "staff", "enabled": True, "accessTokenLifespan": 1200}
    return settings | {
        "clients": clients,
        "users": users,
        "groups": [{"name": "red"}, {"name": "blue"}],
    }


@pytest.fixture(scope="module")
def keycloak():
    """Yield the realm's URL for users. As in a Compose setup, the servers use another one, which is not the issuer."""
    require("keycloak")
    port = free_port()
    url = f"http://localhost:{port}"
    options = ["--db=dev-mem", "--log-level=error", "--http-host=127.0.0.1", f"--http-port={port}"]
    options += [f"--hostname={url}", "--hostname-backchannel-dynamic=true"]
    options += ["--bootstrap-admin-username=admin", "--bootstrap-admin-password=admin"]

    def admin_token():
        form = {
            "grant_type": "password",
            "client_id": "admin-cli",
            "username": "admin",
            "password": "admin",
        }
        with suppress(urllib3.exceptions.HTTPError, ValueError):
            return (
                send(f"{url}/realms/master/protocol/openid-connect/token", form)
                .json()
                .get("access_token")
            )
        return None

    with subprocess.Popen([program("kc.sh"), "start-dev", *options]) as process:
        try:
            wait_until(admin_token, "Keycloak", timeout_s=400, every_s=1)
            with urllib3.PoolManager(headers={"Authorization": f"Bearer {admin_token()}"}) as pool:
                assert pool.request("POST", f"{url}/admin/realms", json=realm()).status == 201
            yield f"{url}/realms/staff"
        finally:
            process.terminate()


def environment(keycloak):
    found = {
        "CLAIM_PREFIX": "s3/",
        "CLAIM_NAME": "policies",
        "SCOPES": "openid,email",
        "REDIRECT_URI_DYNAMIC": "on",
    }
    found |= {
        "ROLE_POLICY_APP": "staff,no-writes",
        "ROLE_POLICY_INFO": "staff",
        "CLAIM_USERINFO_INFO": "on",
    }
    found |= {"ROLE_POLICY_OTHER": "readwrite", "ENABLE_OTHER": "off"}
    url = keycloak.replace("localhost", "127.0.0.1") + "/.well-known/openid-configuration"
    for suffix in ("", "_APP", "_INFO", "_OTHER"):
        name = suffix[1:].lower() or "minio"
        found |= {
            f"CONFIG_URL{suffix}": url,
            f"CLIENT_ID{suffix}": name,
            f"CLIENT_SECRET{suffix}": f"{name}-secret",
        }
    return {f"MINIO_IDENTITY_OPENID_{name}": value for name, value in found.items()}


def attempts(keycloak, region):
    """Return the parameters of each sign-in."""

    def token(user="ann", client_id="minio", kind="id_token"):
        form = {
            "grant_type": "password",
            "username": user,
            "password": "password",
            "scope": "openid",
        }
        form |= {"client_id": client_id, "client_secret": f"{client_id}-secret"}
        return send(f"{keycloak}/protocol/openid-connect/token", form).json()[kind]

    def role(name):
        settings = OidcSettings(
            config_url="", client_id=name, role_policies=("x",), role_region=region
        )
        return {"RoleArn": settings.role_arn, "WebIdentityToken": token("frank", name)}

    ann = {"WebIdentityToken": token()}
    limit = policy(
        allow("s3:GetObject", Resource=under("${jwt:preferred_username}") + under("bob"))
    )
    return {
        **{user: {"WebIdentityToken": token(user)} for user in USERS},
        **{
            f"access token of {user}": {"WebIdentityToken": token(user, kind="access_token")}
            for user in ("ann", "dave")
        },
        **{f"role {name}": role(name) for name in ("app", "info", "other", "minio")},
        **{
            f"{n} s": ann | {"DurationSeconds": n}
            for n in ("", 0, 899, 900, 604_800, 31_536_000, 31_536_001)
        },
        "refresh token": {"WebIdentityToken": token(kind="refresh_token")},
        "damaged": {"WebIdentityToken": token()[:-8] + "A" * 8},
        "another client": {"WebIdentityToken": token(client_id="app")},
        "role of another client": role("app") | ann,
        "made-up role": ann | {"RoleArn": "arn:minio:iam:::role/dummy-internal"},
        "userinfo": role("info")
        | {"WebIdentityAccessToken": token("frank", "info", "access_token")},
        "wrong userinfo": role("info") | {"WebIdentityAccessToken": "wrong"},
        "odd name": ann | {"RoleSessionName": "Ann B/é", "RoleArn": "", "Policy": ""},
        "limited": ann | {"Policy": json.dumps(limit)},
        "loosely limited": ann | {"Policy": json.dumps(limit).replace("Effect", "effect")},
        "no statements": ann | {"Policy": json.dumps(policy())},
    }


def outcome(url, form, prefixes):
    """Return the lifetime in minutes and the allowed requests, or None if the sign-in fails."""
    response = send(url, {"Action": "AssumeRoleWithWebIdentity", "Version": "2011-06-15", **form})
    if response.status != 200:
        return None
    found = dict(re.findall(r"<(\w+)>([^<]+)", response.data.decode()))
    end = datetime.fromisoformat(found["Expiration"]).timestamp()
    claims = jwt.decode(form["WebIdentityToken"], options={"verify_signature": False})
    minutes = (
        "as the token" if end == claims["exp"] else round((end - SystemClock().now() / 1000) / 60)
    )
    s3 = client(url, [found[name] for name in ("AccessKeyId", "SecretAccessKey", "SessionToken")])
    return minutes, allows(s3, "put", "shared"), [one for one in prefixes if allows(s3, "get", one)]


def outcomes(server, directory, forms, prefixes):
    for name, document in POLICIES.items():
        (directory / "policy.json").write_text(json.dumps(document))
        mc(server, directory, ["admin", "policy", "create", "ALIAS", name, "policy.json"])
    root, url = server.client(), server.endpoint_url
    root.create_bucket(Bucket="data")
    for prefix in prefixes:
        root.put_object(Bucket="data", Key=f"{prefix}/k")
    token = {"access_token": forms["access token of ann"]["WebIdentityToken"], "expires_in": 300}
    for provider in (WebIdentityProvider, ClientGrantsProvider):
        with urllib3.PoolManager() as pool:
            keys = provider(
                jwt_provider_func=lambda: token, sts_endpoint=url, http_client=pool
            ).retrieve()
        assert allows(
            client(url, (keys.access_key, keys.secret_key, keys.session_token)), "get", "ann"
        )
    return {name: outcome(url, form, prefixes) for name, form in forms.items()}


def console_user(console, label):
    """Sign in through Keycloak's form, and return the name that the console shows."""
    cookies = {}

    def visit(url, form=None):
        headers = {"Cookie": "; ".join(map("=".join, cookies.items())), "X-Objstore-Console": "1"}
        response = send(url, form, **headers)
        cookies.update(
            one.split(";")[0].split("=", 1) for one in response.headers.getlist("set-cookie")
        )
        location = response.headers.get("location")
        return visit(urljoin(url, location)) if location else response

    issuers = {one["name"]: one["id"] for one in visit(f"{console}session").json()["issuers"]}
    page = visit(
        f"{console}session/openid/start?{urlencode({'issuer': issuers[label], 'page': console})}"
    )
    action = html.unescape(re.findall(r'action="([^"]+)', page.data.decode())[0])
    visit(action, {"username": "ann", "password": "password"})
    return visit(f"{console}session").json()["user"]["name"]


@pytest.mark.timeout(900)
@pytest.mark.parametrize("region", ["", "us-east-1"])
def test_the_same_variables_give_the_same_access(keycloak, tmp_path, region):
    require("minio")
    digest = hashlib.sha256(f"openid:id-of-ann:{keycloak}".encode()).digest()
    homes = [
        "ann",
        "id-of-ann",
        "ann@example.com",
        base64.urlsafe_b64encode(digest).decode().rstrip("="),
    ]
    prefixes, forms = ["shared", "bob", *homes, *CONDITIONS], attempts(keycloak, region)
    minio = MinioServer(Path(program("minio")).parent, tmp_path / "minio")
    minio.environment |= environment(keycloak) | {"MINIO_SITE_REGION": region}
    with minio:
        expected = outcomes(minio, tmp_path, forms, prefixes)
    with like_minio(minio, tmp_path, workers=2) as server:
        found = outcomes(server, tmp_path, forms, prefixes)
        assert {name: one for name, one in found.items() if one != expected[name]} == {}
        assert set(homes) < set(found["ann"][2])
        assert "any" in found["role app"][2]
        assert "any" in found["userinfo"][2]
        assert forms["role app"]["RoleArn"] in server.log_path.read_text()
        for label in ("SSO", "APP", "INFO"):
            assert console_user(server.console_url, label) == "oidc:user/ann"
