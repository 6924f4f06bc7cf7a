"""Commands that the output suggests must work when they are pasted."""

from __future__ import annotations

import json
import re
import shlex
import subprocess

import boto3
import click
import pytest
from botocore.exceptions import ClientError
from click.testing import CliRunner

from objstore.cli.main import cli
from objstore.cli.output import suggest, with_store
from objstore.testing import S3Server


def run(*words):
    result = CliRunner().invoke(cli, list(map(str, words)), standalone_mode=False)
    assert result.return_value == 0, result.output
    return result.stdout


def paste(output):
    """Run the last command of an output."""
    return run(*shlex.split(re.findall(r"objstore-node ([^`\n]+)", output)[-1]))


@pytest.fixture
def server(tmp_path):
    with S3Server(tmp_path / "my data", buckets="box") as started:
        started.client().put_object(Bucket="box", Key="small", Body=b"old")
        yield started


@pytest.fixture
def store(server, tmp_path, monkeypatch):
    monkeypatch.setenv("OBJSTORE_ROOT_ACCESS_KEY", server.access_key)
    monkeypatch.setenv("OBJSTORE_ROOT_SECRET_KEY", server.secret_key)
    return "--url", server.endpoint_url, "--data", str(tmp_path / "my data")


def test_undo_commands_and_hints_name_the_store(server, store):
    s3 = server.client()

    def check(output):
        assert shlex.join(store[:2]) in output
        assert shlex.join(store[2:]) in output
        return output

    run("pitr", "window", "box", "1d", *store)
    run("snapshot", "add", "box", "before", *store)
    s3.put_object(Bucket="box", Key="small", Body=b"new")
    paste(check(run("snapshot", "restore", "box", "before", *store)))
    assert s3.get_object(Bucket="box", Key="small")["Body"].read() == b"new"

    s3.delete_object(Bucket="box", Key="small")
    paste(check(paste(run("pitr", "list", "box", *store))))
    assert s3.list_objects_v2(Bucket="box")["KeyCount"] == 0

    assert "is paused" not in paste(check(run("scrub", "pause", *store)))


def test_access_denied_says_that_a_stopped_store_keeps_no_denials(server, store):
    server.stop()
    result = CliRunner().invoke(cli, ["access", "denied", *store[2:]], standalone_mode=False)
    assert "The server is stopped" in result.stderr


NODE = {"peer_address": "a:1", "cluster_secret_file": "my key", "config": "c.toml"}


@pytest.mark.parametrize(
    ("given", "command", "added"),
    [
        (
            NODE,
            "cluster add b",
            " --peer-address a:1 --cluster-secret-file 'my key' --config c.toml",
        ),
        (NODE, "scrub list", " --config c.toml"),
        (NODE, "cluster secret", ""),
        (NODE, "serve --help", ""),
        (NODE, "no such command", ""),
        ({"dirs": ("a", "b")}, "scrub start --wait", " --data a --data b"),
        ({"dirs": ("a", "b")}, "cluster check", ""),
        ({"data": (), "url": None, "profile": "ops"}, "status", " --profile ops"),
    ],
)
def test_a_hint_gets_only_options_that_its_command_accepts(given, command, added):
    with click.Context(cli) as context:
        context.params = given
        assert (
            with_store(f"Run `objstore-node {command}`.")
            == f"Run `objstore-node {command}{added}`."
        )


@pytest.mark.parametrize(
    "name", ["-x", "--", "a b", "it's `id` $(id) *", "a\nb\x1b", "é\u202e", "-\xa01%s\\", "a\n"]
)
def test_a_shell_passes_any_name_to_the_command(name):
    with click.Context(cli) as context:
        context.params = {"url": "http://me:secret@host:1", "data": ("-my data",)}
        line = suggest("snapshot restore", "box", name, prefix=name, dry_run=True, no_wait=False)
        script = line.replace("objstore-node", "printf '%s\\0'", 1)
        shell = "bash" if name.endswith("\n") else "sh"
        words = subprocess.check_output([shell, "-c", script]).decode().split("\0")[2:-1]
        command = cli.get_command(context, "snapshot").commands["restore"]
        given = command.make_context("restore", words).params
    assert line.isprintable()
    assert (given["snapshot"], given["prefix"], given["url"]) == (name, name, "http://host:1")
    assert (given["dry_run"], given["no_wait"]) == (True, False)
    assert list(map(str, given["data"])) == ["-my data"]


def test_a_name_with_nul_is_not_cut_to_another_name():
    assert "secret" not in suggest("pitr list", "box", prefix="secret\0.bak")


def test_a_hint_keeps_its_own_options():
    with click.Context(cli) as context:
        context.params = {"url": "http://a", "profile": "ops"}
        once = with_store("`objstore-node status --url http://b`")
        assert with_store(once) == once == "`objstore-node status --url http://b --profile ops`"


def test_backup_and_restore_explain_their_result(server, tmp_path):
    note = "Small objects have no shards."
    first, second, *_ = run("backup", tmp_path / "my data", "--to", tmp_path / "all").splitlines()
    assert ": 0 shards, " in first
    assert second.startswith(note)
    (backup,) = (tmp_path / "all").iterdir()
    output = run("restore", backup, "--to", tmp_path / "same")
    assert note in output
    assert "Stop the original server first" in output
    output = run("restore", backup, "--to", tmp_path / "new", "--as-new")
    assert "--address 127.0.0.1:9010 --console-address 127.0.0.1:9011" in output
    with S3Server(tmp_path / "new") as restored:
        assert restored.client().get_object(Bucket="box", Key="small")["Body"].read() == b"old"


def test_a_backup_says_that_it_shares_files_with_the_store(server, tmp_path):
    server.client().put_object(Bucket="box", Key="large", Body=bytes(1_000_000))
    output = run("backup", tmp_path / "my data", "--to", tmp_path / "all")
    assert "hard links to the store's files" in output
    (shard,) = tmp_path.glob("my data/shards/*/*")
    assert shard.samefile(next((tmp_path / "all").rglob(shard.name)))


def test_the_help_says_that_a_bucket_key_cannot_list_buckets(server, store):
    assert "does not allow ListBuckets" in " ".join(run("user", "add", "--help").split())
    key = json.loads(run("user", "add", "app", "--bucket", "box", "--json", *store))
    keys = {"aws_access_key_id": key["access_key"], "aws_secret_access_key": key["secret_key"]}
    s3 = boto3.client("s3", **server.client_arguments() | keys)
    assert s3.list_objects_v2(Bucket="box")["KeyCount"] == 1
    with pytest.raises(ClientError, match="AccessDenied"):
        s3.list_buckets()
