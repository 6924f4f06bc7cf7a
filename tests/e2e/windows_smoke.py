"""The first steps on Windows. This file is collected only by name: by test_windows.py under Wine, and by the hosted workflow."""

from __future__ import annotations

import json
import re
import secrets
import shutil
import subprocess
import sys
from contextlib import closing

import boto3
import pytest
from botocore.config import Config

from tests.needs import ROOT

PROGRAM = shutil.which("objstore-node")
ADDRESSES = ("--address=127.0.0.1:0", "--console-address=")
CTRL_C = """
import os, signal, threading, time

def press():
    while not os.path.exists({trigger!a}):
        time.sleep(0.05)
    signal.raise_signal(signal.SIGINT)

threading.Thread(target=press, daemon=True).start()
"""
"""A `sitecustomize` module. A test has no console for Ctrl-C. Killing the server in a socket call damages Wine's state."""


def test_the_test_in_the_readme_passes(tmp_path):
    assert sys.platform == "win32"
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    (example,) = re.findall(r"(?ms)^```python pytest\n(.*?)^```$", readme)
    (tmp_path / "test_report.py").write_text(example, encoding="utf-8")
    command = [sys.executable, "-m", "pytest", "-W", "error"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, ""), done.stdout
    assert "1 passed" in done.stdout


def test_the_throwaway_server_serves_boto3_until_ctrl_c(tmp_path, monkeypatch, pattern):
    trigger = tmp_path / "stop"
    (tmp_path / "sitecustomize.py").write_text(CTRL_C.format(trigger=str(trigger)))
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    command = [PROGRAM, "serve", "--throwaway", "--log-format=json", *ADDRESSES]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as server:
        try:
            lines = []
            while not lines or b"ready_after_s" not in lines[-1]:
                lines.append(server.stdout.readline())
                assert lines[-1], lines
            s3 = boto3.client(
                "s3",
                endpoint_url=json.loads(lines[-1])["endpoint"],
                region_name="us-east-1",
                aws_access_key_id="any",
                aws_secret_access_key="thing",
                config=Config(proxies={}),
            )
            with closing(s3):
                s3.create_bucket(Bucket="box")
                s3.put_object(Bucket="box", Key="CON:?.", Body=pattern(1 << 20))
                assert s3.get_object(Bucket="box", Key="CON:?.")["Body"].read() == pattern(1 << 20)
        finally:
            trigger.touch()
            lines.append(server.stdout.read())
    assert server.returncode == 0, lines


@pytest.mark.parametrize("is_cluster", [False, True], ids=["data", "cluster"])
def test_persistent_data_and_clusters_are_refused_with_a_next_step(
    tmp_path, closed_address, is_cluster
):
    (secret := tmp_path / "secret").write_text(secrets.token_hex(32))
    cluster = ["--join", closed_address, "--peer-address", closed_address]
    options = [*cluster, "--cluster-secret-file", str(secret)] if is_cluster else []
    command = [PROGRAM, "serve", str(tmp_path / "data"), *ADDRESSES, *options]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 2, done.stderr
    assert "Windows" in done.stderr
    assert re.search("--throwaway|WSL", done.stderr)
    assert "Traceback" not in done.stderr
    assert not (tmp_path / "data").exists()
