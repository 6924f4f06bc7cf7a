"""What Windows and macOS could break: file names, text mode, open files, and the end of processes. Runs on every platform."""

from __future__ import annotations

import io
import json
import os
import subprocess
import sys
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import pytest
from boto3.s3.transfer import TransferConfig
from botocore.config import Config
from botocore.exceptions import ClientError, ConnectionClosedError, ResponseStreamingError

from objstore.operating_system import machine
from objstore.testing import S3Server
from tests.kit.clients.certificates import make_certificates
from tests.kit.machines.liveness import is_running
from tests.kit.waiting import wait_until

MIB = 1 << 20
KEYS = (
    *("CON", "nul.txt", "dir/COM1", "dot.", "space ", " space", "dots../x", "PROGRA~1"),
    *("c:", "C:/Windows", "file:stream", "back\\slash", "\\\\host\\share", "..\\up"),
    *("*", "?", '"', "<", ">", "|", "tab\t", "a", "a/", "a/b", "a//b"),
    *("case", "Case", "CASE", "\u00e9", "e\u0301", "\U0001f600", "k" * 1024, "\u00e4" * 512),
)
CONTROL_BYTES = b"\r\n\n\r\x1a\x00after Ctrl-Z\r\r\n"
ODD_FOLDER = "J\u00fcrgen M\u00fcller \u6771\u4eac"
"""Code page 1252 lacks the last two letters."""
SETUP = """
# Gr\u00fc\u00dfe aus \u6771\u4eac
[buckets.box]
[users.reader]
policies = ["AmazonS3ReadOnlyAccess"]
"""
SUITE = """
import json, os, sys

def test_is_killed(s3_server, s3_client, s3_bucket):
    s3_client.put_object(Bucket=s3_bucket, Key="k", Body=bytes(30_000_000))
    s3_server.snapshot()
    download = s3_client.get_object(Bucket=s3_bucket, Key="k")["Body"]
    print("running", json.dumps([os.getpid(), s3_server.pid, str(s3_server.log_path)]), flush=True)
    sys.stdin.readline()
"""


@pytest.fixture(scope="module")
def running():
    with S3Server(buckets="box") as server:
        yield server


@pytest.fixture
def server(running):
    yield running
    running.calm()
    running.reset()


@pytest.fixture
def s3(server):
    with closing(server.client(config=Config(retries={"max_attempts": 0}))) as client:
        yield client


def read(s3, key, **more):
    return s3.get_object(Bucket="box", Key=key, **more)["Body"].read()


def keys(s3):
    return [entry["Key"] for entry in s3.list_objects_v2(Bucket="box").get("Contents", [])]


@pytest.mark.parametrize("size", [10, 200_000], ids=["in the catalog", "in a file"])
def test_keys_need_not_be_file_names(server, s3, pattern, size):
    bodies = {key: pattern(size, seed) for seed, key in enumerate(KEYS)}
    for key, body in bodies.items():
        s3.put_object(Bucket="box", Key=key, Body=body)
    server.restore(server.snapshot())
    assert keys(s3) == sorted(KEYS, key=str.encode)
    assert [key for key in KEYS if read(s3, key) != bodies[key]] == []
    for key in KEYS:
        s3.delete_object(Bucket="box", Key=key)
    assert keys(s3) == []


@pytest.mark.parametrize("encryption", [{}, {"ServerSideEncryption": "AES256"}], ids=len)
@pytest.mark.parametrize("repeats", [1, 100_000])
def test_line_ends_and_ctrl_z_are_not_translated(server, s3, repeats, encryption):
    body = CONTROL_BYTES * repeats
    s3.put_object(Bucket="box", Key="k", Body=body, **encryption)
    s3.copy_object(Bucket="box", Key="copy", CopySource="box/k")
    assert read(s3, "k") == read(s3, "copy") == body
    assert read(s3, "k", Range="bytes=-17") == body[-17:]


def test_large_and_multipart_objects_are_read_in_parallel(s3, pattern):
    body, transfer = pattern(23 * MIB + 1), TransferConfig(5 * MIB, multipart_chunksize=5 * MIB)
    s3.put_object(Bucket="box", Key="whole", Body=body)
    s3.upload_fileobj(io.BytesIO(body), "box", "parts", Config=transfer)
    assert s3.head_object(Bucket="box", Key="parts")["ETag"].endswith('-5"')
    for key in ("whole", "parts"):
        s3.download_fileobj("box", key, received := io.BytesIO(), Config=transfer)
        assert received.getvalue() == body


@pytest.mark.parametrize("replacement", [None, b"new"], ids=["deletion", "overwrite"])
def test_a_download_outlasts_its_object(s3, pattern, replacement):
    body = pattern(40 * MIB)  # more than the buffers of the sockets hold
    s3.put_object(Bucket="box", Key="k", Body=body)
    download = s3.get_object(Bucket="box", Key="k")["Body"]
    first = download.read(MIB)
    if replacement:
        s3.put_object(Bucket="box", Key="k", Body=replacement)
        assert read(s3, "k") == replacement
    else:
        s3.delete_object(Bucket="box", Key="k")
        assert keys(s3) == []
    assert first + download.read() == body


def test_injected_faults_reach_the_client(server, s3):
    server.put_object("box", "k", bytes(MIB))
    server.fail("GetObject", "SlowDown", times=1)
    with pytest.raises(ClientError, match="SlowDown"):
        read(s3, "k")
    server.cut("GetObject", after_bytes=1000, times=1)
    with pytest.raises(ResponseStreamingError):
        read(s3, "k")
    server.lose_response("DeleteObject", times=1)
    with pytest.raises(ConnectionClosedError):
        s3.delete_object(Bucket="box", Key="k")
    assert keys(s3) == []


def test_the_clock_expires_an_object_that_was_read(server, s3):
    server.put_object("box", "k", bytes(MIB))
    assert read(s3, "k") == bytes(MIB)
    rule = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 30}}
    s3.put_bucket_lifecycle_configuration(Bucket="box", LifecycleConfiguration={"Rules": [rule]})
    before = server.now()
    server.advance_time(days=365_000)
    assert server.now() - before >= timedelta(days=365_000)
    assert keys(s3) == []


def test_saved_states_return_after_their_files_were_open(server, s3, pattern):
    bodies, states = [pattern(MIB, seed) for seed in range(2)], []
    for number, body in enumerate(bodies):
        s3.create_bucket(Bucket=f"box-{number}")  # so that a restore replaces the directory
        server.put_object("box", "k", body)
        states.append(server.snapshot())
    for number in (0, 1, 0):
        server.restore(states[number])
        assert read(s3, "k") == bodies[number]
        assert len(s3.list_buckets()["Buckets"]) == 2 + number


@pytest.mark.parametrize("end", [S3Server.kill, S3Server.stop], ids=["kill", "stop"])
def test_objects_survive_a_restart(server, s3, pattern, end):
    bodies = {"small": CONTROL_BYTES, "large": pattern(MIB)}
    for key, body in bodies.items():
        server.put_object("box", key, body)
    pid = server.pid
    assert not end(server)
    assert not is_running(pid)
    server.start()
    assert {key: read(s3, key) for key in bodies} == bodies


def test_folders_may_have_spaces_and_any_letters(tmp_path, monkeypatch):
    (temporary := tmp_path / ODD_FOLDER / "temp").mkdir(parents=True)
    (seed := temporary.with_name("seed") / "box" / ODD_FOLDER).mkdir(parents=True)
    (seed / "file").write_bytes(CONTROL_BYTES)
    (setup := temporary.with_name("setup.toml")).write_text(SETUP, "utf-8", newline="\r\n")
    monkeypatch.setattr("tempfile.tempdir", str(temporary))
    with (
        S3Server(setup_file=setup, seed=seed.parents[1]) as server,
        closing(server.client(user="reader")) as reader,
    ):
        assert server.directories[0].is_relative_to(temporary)
        server.put_object("box", "large", bytes(MIB))
        server.reset()
        assert keys(reader) == [f"{ODD_FOLDER}/file"]
        assert read(reader, f"{ODD_FOLDER}/file") == CONTROL_BYTES
        with pytest.raises(ClientError, match="AccessDenied"):
            reader.put_object(Bucket="box", Key="k")
        assert ODD_FOLDER in server.log_tail()
    assert list(temporary.iterdir()) == []


def test_a_killed_pytest_leaves_no_process_and_no_folder(tmp_path):
    (temporary := tmp_path / ODD_FOLDER).mkdir()
    (tmp_path / "test_suite.py").write_text(SUITE)
    variables = dict.fromkeys(("TMPDIR", "TEMP", "TMP"), str(temporary))
    variables["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
    with subprocess.Popen(
        [sys.executable, "-m", "pytest", "-sq", "-p", "objstore.testing", "--assert=plain"],
        cwd=tmp_path,
        env=os.environ | variables,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as suite:
        line = suite.stdout.readline()
        assert line.startswith(b"running "), line + suite.communicate()[0]
        pytest_pid, server_pid, log = json.loads(line.removeprefix(b"running "))
        assert is_running(server_pid)
        assert Path(log).is_relative_to(temporary)
        machine.kill_process(pytest_pid)
    wait_until(lambda: not is_running(server_pid), "the end of the server")
    wait_until(lambda: not any(temporary.iterdir()), lambda: str([*temporary.rglob("*")]))


def test_an_idle_tls_connection_does_not_delay_the_stop(tmp_path):
    """The client never answers the server's `close_notify`, and the drain deadline is beyond the kit's patience."""
    options = ["--drain-deadline-s", "3600"]
    with (
        S3Server(tls=make_certificates(tmp_path), arguments=options) as server,
        closing(server.client()) as s3,
    ):
        s3.list_buckets()
        assert server.stop() == 0
