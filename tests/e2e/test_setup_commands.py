"""The example setup file and its commands, on server processes."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from objstore.config.sources import load_settings
from objstore.model.startup import StartupError
from objstore.setup.file import SetupError, load_setup
from tests.kit.machines.layouts import TINY
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster
from tests.needs import require

ROOT = Path(__file__).parents[2]
EXAMPLE = ROOT / "deploy/setup/setup.toml"
APP, ANALYST = ("app", "hush-of-app"), ("analyst", "hush-of-analyst")
OPTIONS = ("--setup-file", str(EXAMPLE))


@pytest.fixture(autouse=True)
def _secrets(monkeypatch):
    monkeypatch.setenv("APP_SECRET_KEY", APP[1])
    monkeypatch.setenv("ANALYST_SECRET_KEY", ANALYST[1])


def command(cluster, *words, code=0):
    done = cluster.run(CURRENT, *map(str, words), "--url", cluster.url(0))
    assert done.returncode == code, done.stdout + done.stderr
    assert "hush" not in done.stdout + done.stderr
    return done.stdout + done.stderr


def check_permissions(cluster, node):
    app, analyst = (cluster.client(node, keys=keys, attempts=5) for keys in (APP, ANALYST))
    app.put_object(Bucket="uploads", Key="tmp/a", Body=b"a")
    assert analyst.get_object(Bucket="uploads", Key="tmp/a")["Body"].read() == b"a"
    for denied in (app.delete_object, analyst.put_object):
        with pytest.raises(ClientError, match="AccessDenied"):
            denied(Bucket="uploads", Key="tmp/a")


def test_the_manual_prints_the_example():
    assert EXAMPLE.read_text() in (ROOT / "docs/setup-file.md").read_text()


def test_the_commands_on_a_server_with_workers(tmp_path):
    with MixedCluster(tmp_path, nodes=1, tuned=TINY) as server:
        server.start_all(options=(*OPTIONS, "--workers", "2"))
        check_permissions(server, 0)
        assert "matches" in command(server, "apply", EXAMPLE, "--dry-run")
        file = tmp_path / "exported.toml"
        file.write_text(text := command(server, "setup", "export"))
        assert "SECRET_KEY_APP is not set" in command(server, "apply", file, code=2)
        text = text.replace("\nsecret_key", "\n# secret_key").replace(
            '"Days": 7', '"Date": "2020-01-01"'
        )
        file.write_text(text)
        assert "Rule tmp hides 1 object" in command(server, "apply", file, "--dry-run", code=1)
        (change,) = json.loads(command(server, "apply", file, "--json"))["changes"]
        assert [one["name"] for one in change["differences"]] == ["lifecycle"]
        assert "hush" not in server.log(0)
        schema = json.loads(server.run(CURRENT, "setup", "schema").stdout)
        assert "lifecycle" in schema["$defs"]["Bucket"]["properties"]


def test_another_teams_file_does_not_replace_the_first(tmp_path):
    other = tmp_path / "other.toml"
    other.write_text('[users.billing]\nsecret_key = { env = "APP_SECRET_KEY" }')
    with MixedCluster(tmp_path, nodes=1, tuned=TINY) as server:
        twice = server.run(CURRENT, "serve", str(tmp_path), *OPTIONS, "--setup-file", str(other))
        assert (twice.returncode, "one setup file" in twice.stderr) == (2, True)
        server.start_all(options=OPTIONS)
        assert "add --yes" in command(server, "apply", other, code=2)
        check_permissions(server, 0)
        assert "remove users.app" in command(server, "apply", other, "--yes")


def test_a_file_may_name_a_variable_that_looks_like_a_setting(tmp_path):
    (file := tmp_path / "setup.toml").write_text("users.a.secret_key.env = 'OBJSTORE_A_SECRET'")
    environ = {"OBJSTORE_SETUP_FILE": str(file), "OBJSTORE_A_SECRET": "hush"}
    assert load_settings(flags={}, environ=environ).s3.setup_file == file
    with pytest.raises(StartupError, match="OBJSTORE_B_SECRET is not a setting"):
        load_settings(flags={}, environ=environ | {"OBJSTORE_B_SECRET": "hush"})


def test_a_check_needs_no_store_and_no_secret(tmp_path, monkeypatch):
    monkeypatch.delenv("APP_SECRET_KEY")
    file = tmp_path / "setup.toml"

    def check(text, *options):
        file.write_text(text)
        done = machine.run(CURRENT, "setup", "check", str(file), *options)
        return done.returncode, done.stdout + done.stderr

    with MixedCluster(tmp_path, nodes=1) as machine:
        assert check(EXAMPLE.read_text(), "--strict") == (0, f"{file} is valid.\n")
        mistyped = EXAMPLE.read_text().replace('["write-uploads"]', '["write-upload"]')
        code, text = check(mistyped)
        assert (code, "needs the policy write-upload" in text) == (0, True)
        assert check(mistyped, "--strict")[0] == 1
        code, text = check(EXAMPLE.read_text().replace('"Allow"', '"Maybe"'))
        assert (code, "policies.write-uploads: Invalid effect" in text) == (2, True)


@pytest.mark.system
def test_three_nodes_apply_it_once_and_an_old_file_restores_no_key(tmp_path, monkeypatch):
    require("etcd")
    with MixedCluster(tmp_path, tuned=TINY) as cluster:
        cluster.start_all(options=OPTIONS)
        for node in cluster.nodes:
            check_permissions(cluster, node)
        assert "matches" in command(cluster, "apply", EXAMPLE, "--dry-run")
        (edited := tmp_path / "edited.toml").write_text(EXAMPLE.read_text() + "[groups.new]")
        for file, code in ((edited, 1), (EXAMPLE, 0)):  # A reverted edit is no old file.
            cluster.restart(1, options=("--setup-file", str(file)))
            command(cluster, "apply", EXAMPLE, "--dry-run", code=code)
        with monkeypatch.context() as rotated:
            rotated.setenv("APP_SECRET_KEY", "hush-rotated")
            cluster.restart(1, options=OPTIONS)
        cluster.restart(2, options=OPTIONS)
        assert "setup_file_not_applied" in cluster.log(2)
        for node in cluster.nodes:
            cluster.client(node, keys=("app", "hush-rotated"), attempts=5).head_bucket(
                Bucket="uploads"
            )
            with pytest.raises(ClientError, match="SignatureDoesNotMatch"):
                cluster.client(node, keys=APP, attempts=5).list_objects_v2(Bucket="uploads")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_files_from_windows_have_the_same_meaning(tmp_path, encoding):
    references = {
        "policies": {"p": {"file": "policy"}},
        "users": {"app": {"secret_key": {"file": "secret"}}},
    }
    texts = {
        "toml": EXAMPLE.read_text(),
        "json": json.dumps(references, indent=1),
        "policy": '{"Id": "é"}',
        "secret": APP[1],
    }
    for name, text in texts.items():
        (tmp_path / name).write_text(f"{text}\n", encoding, newline="\r\n")
    assert load_setup(tmp_path / "toml") == load_setup(EXAMPLE)
    setup = load_setup(tmp_path / "json")
    assert (setup.file.policies, setup.credentials()) == ({"p": {"Id": "é"}}, {"app": APP})


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[users]", "declares nothing"),
        ("\na = “b”", "invalid TOML.*line 2.*quotation mark"),
        ('{"users": {"a": {}, "a": {}}}', '"a" appears twice'),
        ("users.a.polices = []", "users.a.polices: unknown name; use policies"),
        ("users.a.secret_key = 'hush'", "users.a.secret_key: write either"),
        ("users.a.secret_key.env = 'hush/1'", "users.a.secret_key: write either"),
        ("buckets.a.versioning = true", 'buckets.a.versioning: expected "Enabled" or'),
        ("policies.a.file = 'none'", "policies.a: cannot read"),
        ("serial = 3", "declares nothing"),
        ("buckets.a.policy = 'downlaod'", 'buckets.a.policy: expected "download"'),
        ("buckets.a.cors = '[]'", "buckets.a.cors: the string is a JSON list"),
        ("policies.a = '// why'", "policies.a: the string starts with a comment"),
        ("policies.a.file = '/dev/null'", "policies.a: the file /dev/null is empty"),
        ("[service_accounts.a]", "service_accounts.a: it needs user"),
    ],
)
def test_an_error_names_its_place_and_no_secret(tmp_path, text, message):
    (tmp_path / "file").write_text(text)
    with pytest.raises(SetupError, match=message) as raised:
        load_setup(tmp_path / "file")
    assert "hush" not in str(raised.value)
