"""LDAP with real clients: the same decisions as a real MinIO, the import from it, a cluster, and Active Directory."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from contextlib import ExitStack, contextmanager
from pathlib import Path

import boto3
import pytest
from botocore.exceptions import ClientError
from minio.credentials import LdapIdentityProvider

from objstore.testing import S3Server
from objstore.testing.ports import free_port
from tests.console.conftest import running_browser, watched
from tests.kit.clients.importing import PROGRAM, import_environment
from tests.kit.clients.minio_admin import allow, deny, policy
from tests.kit.machines.fork_server import command_proxy
from tests.kit.machines.hosts import Hosts
from tests.kit.machines.layouts import SMALL
from tests.kit.machines.minio_server import MinioServer
from tests.kit.machines.mixed_cluster import ROOT_KEYS, MixedCluster
from tests.kit.machines.samba import PASSWORD, DomainController
from tests.kit.machines.slapd import Slapd, group_dn, password_of, user_dn
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until
from tests.needs import program, require

pytestmark = pytest.mark.system
SECRET = "secret-of-the-key"
STAFF, SALES = group_dn("Staff"), group_dn("Sales\\, EMEA")


def under(prefix):
    return [f"arn:aws:s3:::data/{prefix}/*"]


def reads(prefix, operator, key, value):
    return allow("s3:GetObject", Resource=under(prefix), Condition={operator: {key: [value]}})


POLICIES = {
    "staff": policy(
        allow("s3:GetObject", "s3:PutObject", Resource=under("shared") + under("${ldap:username}")),
        allow(
            "s3:GetObject",
            Resource=under("dn/${ldap:user}")
            + under("name/${aws:username}")
            + under("id/${aws:userid}"),
        ),
        reads("by-group", "ForAnyValue:StringEquals", "ldap:groups", SALES),
        reads("by-name", "StringEquals", "ldap:username", "bob"),
        reads("by-dn", "StringEquals", "ldap:user", user_dn("j\\c3\\bcrgen")),
        reads("not-group", "ForAnyValue:StringNotEquals", "ldap:groups", group_dn("contractors")),
    ),
    "no-writes": policy(deny("s3:PutObject", Resource=under("shared"))),
    "sales": policy(allow("s3:GetObject", "s3:PutObject", Resource=under("sales"))),
    "one-file": policy(allow("s3:GetObject", Resource=under("shared"))),
}
SET_UP = [
    ["mb", "ALIAS/data"],
    *(["admin", "policy", "create", "ALIAS", name, f"{name}.json"] for name in POLICIES),
    ["idp", "ldap", "policy", "attach", "ALIAS", "staff", "--group", "CN=staff, OU=Groups,dc=example,dc=com"],
    ["idp", "ldap", "policy", "attach", "ALIAS", "no-writes", "--group", group_dn("contractors")],
    ["idp", "ldap", "policy", "attach", "ALIAS", "sales", "--group", SALES],
    ["idp", "ldap", "policy", "attach", "ALIAS", "readonly", "--user", user_dn("dave")],
    ["idp", "ldap", "accesskey", "create", "ALIAS", "bob", "--access-key", "bob-key", "--secret-key", SECRET],
]  # fmt: skip
MORE_SET_UP = [
    ["idp", "ldap", "policy", "attach", "ALIAS", "writeonly", "--user", "dave"],
    ["idp", "ldap", "policy", "detach", "ALIAS", "writeonly", "--user", "dave"],
    ["idp", "ldap", "accesskey", "create", "ALIAS", "carol", "--access-key", "limited-key", "--secret-key", SECRET,
     "--policy", "one-file.json"],
    ["idp", "ldap", "accesskey", "create", "ALIAS", "alice", "--access-key", "disabled-key", "--secret-key", SECRET],
    ["idp", "ldap", "accesskey", "disable", "ALIAS", "disabled-key"],
]  # fmt: skip
"""For the extended test. Each command derives keys with Argon2, which takes about 1 CPU second."""
PREFIXES = (
    *(
        "shared",
        "sales",
        "alice",
        "ALICE",
        "bob",
        "jürgen",
        "by-group",
        "by-name",
        "by-dn",
        "not-group",
    ),
    *(f"dn/{user_dn('alice')}", f"id/{user_dn('carol')}", "name/bob"),
)
SIGN_INS = {
    **{
        name: (name, password_of(name))
        for name in ("alice", "bob", "carol", "dave", "erin", "jürgen", "twin", "nobody")
    },
    "ALICE": ("ALICE", password_of("alice")),
    "wrong password": ("alice", "wrong"),
    "wildcard": ("ali*", password_of("alice")),
}
DIFFERENCES = {
    # MinIO fills ${ldap:username} with the name as typed, and objstore with the directory's spelling.
    *(("ALICE", verb, prefix) for verb in ("get", "put") for prefix in ("alice", "ALICE")),
    # MinIO fills ${aws:userid} with the DN. The conversion of policies makes it the user name.
    ("carol", "get", f"id/{user_dn('carol')}"),
}


def sign_in(url, name, password):
    """Return the keys that minio-py gets, or None."""
    provider = LdapIdentityProvider(url, name, password)
    try:
        found = provider.retrieve()
    except ValueError as error:
        assert "status code 400" in str(error)  # noqa: PT017 - only a rejection counts as one
        return None
    finally:
        provider._http_client.clear()
    return found.access_key, found.secret_key, found.session_token


def client(url, keys):
    names = ("aws_access_key_id", "aws_secret_access_key", "aws_session_token")
    return boto3.client("s3", "us-east-1", endpoint_url=url, **dict(zip(names, keys, strict=False)))


def allows(s3, verb, prefix):
    try:
        response = getattr(s3, f"{verb}_object")(Bucket="data", Key=f"{prefix}/k")
    except ClientError as error:
        if error.response["ResponseMetadata"]["HTTPStatusCode"] != 403:
            raise
        return False
    return verb == "put" or response["Body"].read() == b""


def decisions(url):
    """Return the requests that a server allows, and the sign-ins that it accepts."""
    callers = {name: sign_in(url, *attempt) for name, attempt in SIGN_INS.items()}
    callers |= {key: (key, SECRET) for key in ("bob-key", "limited-key", "disabled-key")}
    clients = {name: client(url, keys) for name, keys in callers.items() if keys}
    requests = [("get", prefix) for prefix in PREFIXES] + [
        ("put", prefix) for prefix in PREFIXES[:4]
    ]
    probes = [(name, *request) for name in clients for request in requests]
    return {probe for probe in probes if allows(clients[probe[0]], *probe[1:])} | {
        (name,) for name in clients
    }


def mc(server, directory, words):
    address = server.endpoint_url.removeprefix("http://")
    environment = {
        "HOME": str(directory),
        "MC_HOST_ALIAS": f"http://{server.access_key}:{server.secret_key}@{address}",
    }
    done = subprocess.run(
        [program("mc"), "--json", *words],
        env=os.environ | environment,
        cwd=directory,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, (words, done.stdout, done.stderr)
    return [json.loads(line) for line in done.stdout.splitlines()]


def command(server, *words):
    keys = {
        "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
        "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
    }
    done = subprocess.run(
        [command_proxy(), *words, "--url", server.endpoint_url],
        env=keys,
        capture_output=True,
        text=True,
        check=False,
    )
    return done.returncode, done.stdout + done.stderr


def variables(settings):
    return {f"OBJSTORE_{name.upper()}": str(value) for name, value in settings.items()}


@contextmanager
def like_minio(minio, directory, **more):
    """Run `objstore-node server` with the environment of a MinIO server."""
    server = S3Server(access_key=minio.access_key, secret_key=minio.secret_key)
    address = server.endpoint_url.removeprefix("http://")
    console = f"127.0.0.1:{free_port()}"
    server.console_url = f"http://{console}/"
    words = [PROGRAM, "server", "new", "--address", address, "--console-address", console]
    environment = minio.environment | {"MINIO_BROWSER": "on"} | variables(more)
    with (
        server.log_path.open("w") as log,
        subprocess.Popen(words, env=environment, cwd=directory, stdout=log, stderr=log) as process,
    ):
        try:
            check = [PROGRAM, "healthcheck", "--url", server.endpoint_url]
            wait_until(
                lambda: "127.0.0.1" in server.log_path.read_text() and subprocess.call(check) == 0,
                server.log_path.read_text,
            )
            yield server
        finally:
            process.terminate()
    server.close()


def sign_in_with_browser(browser, console_url, name):
    with watched(browser) as page:
        page.goto(f"{console_url}#/browse/data/shared/")
        page.get_by_label("User name or access key").fill(name)
        page.get_by_label("Password or secret key").fill("wrong")
        page.get_by_role("button", name="Sign in").click()
        page.get_by_role("alert").get_by_text("Incorrect user name or password.").wait_for()
        page.get_by_label("Password or secret key").fill(password_of(name))
        page.get_by_role("button", name="Sign in").click()
        page.get_by_role("link", name="k", exact=True).wait_for()


def set_up(server, directory, more=()):
    for words in (*SET_UP, *more):
        mc(server, directory, words)
    root = server.client()
    for prefix in PREFIXES:
        root.put_object(Bucket="data", Key=f"{prefix}/k")


@pytest.fixture
def slapd(tmp_path_factory):
    with Slapd(tmp_path_factory.mktemp("slapd")) as server:
        yield server


@pytest.fixture
def minio(slapd, tmp_path):
    """Give a MinIO server that is configured for the directory, and not yet started."""
    (tmp_path / ".minio/certs/CAs").mkdir(parents=True)
    shutil.copy(slapd.tls.authority, tmp_path / ".minio/certs/CAs/ldap.crt")
    for name, document in POLICIES.items():
        (tmp_path / f"{name}.json").write_text(json.dumps(document))
    require("minio")
    require("mc")
    server = MinioServer(Path(program("minio")).parent, tmp_path)
    server.environment |= slapd.minio_variables()
    return server


@pytest.mark.extended
def test_minio_and_objstore_decide_alike(minio, tmp_path):
    audit = tmp_path / "audit.log"
    with minio, like_minio(minio, tmp_path, workers=2, log_level="debug", audit_log=audit) as new:
        set_up(minio, tmp_path)
        set_up(new, tmp_path)
        expected, found = decisions(minio.endpoint_url), decisions(new.endpoint_url)
        assert found ^ expected == DIFFERENCES, str((found - expected, expected - found))
        assert {
            ("bob", "get", "shared"),
            ("jürgen", "get", "by-dn"),
            ("carol", "get", "by-group"),
        } <= found
        assert found.isdisjoint({("bob-key", "put", "shared"), ("erin",), ("twin",), ("wildcard",)})
        # mc signs the values of a repeated parameter without sorting them.
        words = ["idp", "ldap", "policy", "entities", "ALIAS", "--user", "carol", "--user", "bob"]
        assert len(mc(new, tmp_path, words)[0]["result"]["userMappings"]) == 2
        code, output = command(new, "ldap", "test", "erin")
        assert (code, "FAILED resolve policies" in output) == (1, True), output
        wait_until(lambda: "ldap-user/alice" in audit.read_text(), "the audit log")
        assert not re.search(
            "ssword(&|%26)of|lookup-secret", audit.read_text() + new.log_path.read_text()
        )


@pytest.mark.extended
def test_commands_console_and_import_of_a_standalone_server(slapd, minio, tmp_path):
    with minio, like_minio(minio, tmp_path) as new:
        listings = []
        for server in (minio, new):
            set_up(server, tmp_path, MORE_SET_UP)
            entities = mc(server, tmp_path, ["idp", "ldap", "policy", "entities", "ALIAS"])[0][
                "result"
            ]
            keys = mc(
                server,
                tmp_path,
                ["idp", "ldap", "accesskey", "ls", "ALIAS", "bob", "--svcacc-only"],
            )[0]
            listings.append(
                (
                    entities["policyMappings"],
                    keys["user"],
                    [one["accessKey"] for one in keys["svcaccs"]],
                )
            )
        # MinIO lists DNs without their escapes.
        assert str(listings[0]) == str(listings[1]).replace("\\", "")
        for words in (
            ["ls", "ALIAS"],
            ["info", "ALIAS"],
            ["accesskey", "info", "ALIAS", "bob-key"],
            ["accesskey", "ls", "ALIAS"],
        ):
            assert mc(new, tmp_path, ["idp", "ldap", *words])

        mc(
            new,
            tmp_path,
            ["idp", "ldap", "accesskey", "edit", "ALIAS", "bob-key", "--name", "backup"],
        )
        mc(minio, tmp_path, ["admin", "cluster", "iam", "export", "ALIAS", "--output", "iam.zip"])
        with S3Server(environment=variables(slapd.settings()), syncs=False) as imported:
            words = [
                command_proxy(),
                "import",
                minio.endpoint_url,
                "--to",
                imported.endpoint_url,
                "--iam",
                tmp_path / "iam.zip",
            ]
            subprocess.run(words, env=import_environment(minio, imported, tmp_path), check=True)
            found = decisions(new.endpoint_url)
            assert decisions(imported.endpoint_url) == found
            assert decisions(minio.endpoint_url) ^ found == DIFFERENCES

        explain = ["access", "explain", "--user", "ldap:bob", "--action", "s3:PutObject"]
        _, output = command(new, *explain, "data/shared/k")
        assert f"no-writes of the LDAP group {group_dn('contractors')}" in output
        bob = client(new.endpoint_url, sign_in(new.endpoint_url, "bob", password_of("bob")))
        mc(new, tmp_path, ["idp", "ldap", "accesskey", "sts-revoke", "ALIAS", "bob", "--all"])
        assert not allows(bob, "get", "shared")
        assert command(new, "ldap", "attach", "readwrite", "--user", "alice")[0] == 0
        assert f"user  {user_dn('alice')}: readwrite" in command(new, "ldap", "list")[1]
        with running_browser() as browser:
            sign_in_with_browser(browser, new.console_url, "alice")
        assert [
            command(new, "ldap", "detach", "readwrite", "--user", "alice")[0] for _ in range(2)
        ] == [0, 1]


def test_a_cluster_signs_in_anywhere_and_removes_everywhere(slapd):
    for need in ("etcd", "browser", "playwright"):
        require(need)
    with ExitStack() as stack:
        folder = stack.enter_context(quick_directory())
        settings = slapd.settings() | {"ldap_refresh_s": 1}
        (folder / "ldap.toml").write_text(
            "".join(f'{name} = "{value}"\n' for name, value in settings.items())
        )
        cluster = stack.enter_context(MixedCluster(folder, tuned=SMALL))
        cluster.start_all(options=["--config", str(folder / "ldap.toml")])
        root = cluster.client(0, keys=ROOT_KEYS, attempts=10)
        root.create_bucket(Bucket="data")
        root.put_object(Bucket="data", Key="shared/k")
        cluster.admin(1, "ldap/policies", "POST", {"group": STAFF, "attach": ["readwrite"]})
        with running_browser() as browser:
            sign_in_with_browser(browser, cluster.console_url(1), "alice")

        def outcomes(keys):
            return {
                allows(cluster.client(node, keys=keys, attempts=10), "get", "shared")
                for node in cluster.nodes
            }

        alice, bob = (sign_in(cluster.url(2), name, password_of(name)) for name in ("alice", "bob"))
        assert outcomes(alice) == outcomes(bob) == {True}
        slapd.delete(user_dn("bob"))
        wait_until(lambda: outcomes(bob) == {False}, cluster.log_tails)
        slapd.stop()
        wait_until(
            lambda: "keep their access" in json.dumps(cluster.admin(0, "activity")),
            cluster.log_tails,
        )
        assert outcomes(alice) == {True}


@pytest.mark.extended
def test_active_directory_with_nested_groups_and_disabled_accounts(tmp_path):
    require("samba")
    with Hosts(1) as hosts, DomainController(tmp_path, hosts) as domain:
        for name in ("JSmith", "expires", "leaves"):
            domain.tool("user", "create", name, PASSWORD)
        for group, members in (("Team", "JSmith,expires,leaves"), ("Department", "Team")):
            domain.tool("group", "add", group)
            domain.tool("group", "addmembers", group, members)
        environment = variables(domain.settings() | {"ldap_refresh_s": 1})
        with S3Server(environment=environment, buckets="data", syncs=False) as server:
            url, group = server.endpoint_url, "cn=department,cn=users,dc=corp,dc=example,dc=com"
            assert command(server, "ldap", "attach", "readwrite", "--group", group)[0] == 0
            assert command(server, "ldap", "test", "jsmith")[0] == 0
            assert sign_in(url, "jsmith", "wrong") is sign_in(url, "nobody", PASSWORD) is None
            clients = [
                client(url, sign_in(url, name, PASSWORD))
                for name in ("jsmith", "expires", "leaves")
            ]

            def become(*expected):
                wait_until(
                    lambda: tuple(allows(s3, "put", "shared") for s3 in clients) == expected,
                    server.log_tail,
                )

            become(True, True, True)
            domain.tool("group", "removemembers", "Team", "leaves")
            become(True, True, False)
            domain.tool("user", "setexpiry", "expires", "--days=0")
            become(True, False, False)
            domain.tool("user", "disable", "JSmith")
            become(False, False, False)
            assert sign_in(url, "jsmith", PASSWORD) is None
