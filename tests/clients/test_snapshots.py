"""Bucket snapshots with third-party clients: by Tigris's headers, and by the credentials that the command line prints."""

from __future__ import annotations

import json
import shlex
import subprocess
from pathlib import Path

import pytest

from tests.kit.machines.fork_server import run_program
from tests.needs import require

ROOT = Path(__file__).resolve().parents[2]
FROZEN = {"table/changed.csv": b"n\n1\n", "table/deleted.csv": b"n\n2\n"}


@pytest.fixture
def snapshot(server, s3, bucket):
    """Take the snapshot `v1`, change the bucket, and give a function that runs `objstore-node snapshot` on it."""
    keys = {
        "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
        "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
    }

    def run(command, *options):
        words = ["snapshot", command, bucket, "v1", "--url", server.endpoint_url, *options]
        done = run_program(words, keys)
        assert done.returncode == 0, done.stderr
        return done.stdout

    for key, body in FROZEN.items():
        s3.put_object(Bucket=bucket, Key=key, Body=body)
    run("create")
    for key in ("table/changed.csv", "table/added.csv", "later/added.csv"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"n\n100\n")
    s3.delete_object(Bucket=bucket, Key="table/deleted.csv")
    return run


@pytest.fixture
def pinned(snapshot, server):
    """Give the exported variables, with the address at which the test reaches the server."""
    words = shlex.split(snapshot("credentials"), comments=True)
    variables = dict(word.split("=", 1) for word in words if word != "export")
    assert variables["AWS_ENDPOINT_URL"] == server.endpoint_url
    return variables


def contents(folder):
    files = (path for path in folder.rglob("*") if path.is_file())
    return {str(path.relative_to(folder)): path.read_bytes() for path in files}


def test_tigris_boto3_ext(shell, name):
    shell.run_program("tigris", name, python=str(ROOT / ".venv-clients/bin/python"))


def test_rclone(shell, bucket, pinned):
    require("rclone")
    remote = f':s3,provider=Other,env_auth,endpoint="{pinned["AWS_ENDPOINT_URL"]}":{bucket}'
    shell.run("rclone", "copy", remote, "copy", **pinned)
    assert contents(shell.folder / "copy") == FROZEN
    shell.run("rclone", "check", "copy", remote, **pinned)


def test_python_s3fs(shell, bucket, pinned):
    python = str(ROOT / ".venv-clients/bin/python")
    shell.run_program("s3fs_pinned", bucket, python=python, **pinned)


def test_s3fs_fuse(shell, bucket, pinned):
    require("s3fs")
    folder = shell.folder / "mounted"
    folder.mkdir()
    options = f"url={pinned['AWS_ENDPOINT_URL']},use_path_request_style,ro,retries=1"
    shell.run("s3fs", bucket, str(folder), "-o", options, **pinned)
    try:
        assert contents(folder) == FROZEN
    finally:
        subprocess.run(["fusermount", "-u", str(folder)], check=True, timeout=600)


def test_duckdb(shell, bucket, pinned):
    require("more-clients")
    python = str(ROOT / ".venv-more-clients/bin/python")
    shell.run_program("duckdb_pinned", bucket, python=python, **pinned)


def test_aws_cli_with_a_credential_process(shell, bucket, snapshot):
    printed = shell.folder / "printed"
    printed.write_text(snapshot("credentials", "--format", "credential-process"))
    config = shell.folder / "config"
    config.write_text(f"[profile frozen]\ncredential_process = cat {printed}\n")
    command = ["aws", "--profile", "frozen", "--endpoint-url", shell.server.endpoint_url, "s3api"]
    settings = {"AWS_CONFIG_FILE": str(config), "AWS_EC2_METADATA_DISABLED": "true"}
    listed = json.loads(shell.run(*command, "list-objects-v2", "--bucket", bucket, **settings))
    assert [row["Key"] for row in listed["Contents"]] == [*FROZEN]
