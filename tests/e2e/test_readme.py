"""The README's examples, run as printed against a server with the settings of `make run`."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from objstore import __version__
from objstore.health.readiness_probe import ask_readiness
from tests.kit.machines.minio_server import MinioServer
from tests.kit.machines.ports import reserved_ports
from tests.kit.waiting import wait_until
from tests.needs import program, require

pytestmark = pytest.mark.system

ROOT = Path(__file__).resolve().parents[2]
README = (ROOT / "README.md").read_text(encoding="utf-8")
EXAMPLES = dict(re.findall(r"^```\w+ (\w+)\n(.*?)^```$", README, re.DOTALL | re.MULTILINE))


def test_the_stated_facts_are_current():
    passed, total = re.search(
        r"\*\*(\d+) of (\d+) tests pass", (ROOT / "docs/conformance.md").read_text(encoding="utf-8")
    ).groups()
    assert f"{int(passed):,} of the {int(total):,} tests" in README
    assert f"version {__version__}." in README


def test_the_examples_work(tmp_path):
    checkout = tmp_path / "checkout"
    checkout.mkdir()
    with reserved_ports(1) as port:
        url = f"http://127.0.0.1:{port}"
        environment = {
            "PATH": f"{Path(sys.executable).parent}:{os.defpath}",
            "HOME": str(tmp_path),
            "OBJSTORE_ADDRESS": f"127.0.0.1:{port}",
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        place = {"cwd": checkout, "env": environment, "text": True}
        serve = ["objstore-node", "serve", "./data", "--console-address", "", "--workers", "1"]
        with subprocess.Popen(serve, stdout=subprocess.DEVNULL, **place) as server:
            try:
                wait_until(lambda: ask_readiness(url, timeout_s=5)[0], "the server", timeout_s=60)
                root = tomllib.loads((checkout / "data/root-keys.toml").read_text(encoding="utf-8"))
                keys = iter((root["access_key"], root["secret_key"]))
                first = re.sub(r"\.\.\.", lambda _: next(keys), EXAMPLES["boto3"]).replace(
                    "http://127.0.0.1:9000", url
                )
                assert subprocess.check_output(["python", "-c", first], **place) == "b'hello'\n"
                output = subprocess.check_output(
                    ["bash", "-euo", "pipefail", "-c", EXAMPLES["tasks"]], **place
                )
            finally:
                server.terminate()
        assert json.JSONDecoder().raw_decode(output)[0].keys() >= {"access_key", "secret_key"}
        found = subprocess.check_output(
            ["objstore-node", "search", "photos", "--data", "../restored"], **place
        )
        assert "hello.txt" in found
    (checkout / "test_report.py").write_text(EXAMPLES["pytest"], encoding="utf-8")
    assert "1 passed" in subprocess.check_output(["pytest", "test_report.py"], **place)


def test_the_steps_to_replace_minio_work(tmp_path):
    require("minio")
    with MinioServer(Path(program("minio")).parent, tmp_path) as minio:
        minio.client().create_bucket(Bucket="photos")
        minio.client().put_object(Bucket="photos", Key="kept", Body=b"hello")
        minio.stop()
        keys = iter((minio.access_key, minio.secret_key))
        script = re.sub(r"\.\.\.", lambda _: next(keys), EXAMPLES["minio"])
        *first, last = script.replace("/mnt/minio", str(minio.drives[0])).splitlines()
        command = ["bash", "-euc", "\n".join([*first, f"exec env {last}"])]
        environment = {k: v for k, v in minio.environment.items() if "MINIO_ROOT" not in k}
        environment["MINIO_ADDRESS"] = minio.endpoint_url.removeprefix("http://")
        with subprocess.Popen(command, cwd=ROOT, env=environment) as server:
            try:
                wait_until(
                    lambda: server.poll() or ask_readiness(minio.endpoint_url, timeout_s=5)[0],
                    "the import",
                    timeout_s=300,
                )
                assert server.poll() is None
                found = minio.client().get_object(Bucket="photos", Key="kept")
                assert found["Body"].read() == b"hello"
            finally:
                server.terminate()
