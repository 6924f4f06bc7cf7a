"""`mc event` and `mc watch` against `objstore-node server` with workers and MINIO_NOTIFY_* variables."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from objstore.testing.events import EventReceiver
from objstore.testing.ports import free_port
from tests import needs
from tests.clients.test_minio_tools import Mc
from tests.kit.waiting import wait_until

ARN = "arn:minio:sqs::PRIMARY:webhook"
KEYS = ("minioadmin", "minioadmin-secret")


@contextmanager
def running(command, environment, log):
    with log.open("wb") as output:
        process = subprocess.Popen(command, env=environment, stdout=output, stderr=output)
    try:
        yield process
    finally:
        process.terminate()
        process.wait()


@contextmanager
def minio_server(folder, port, variables):
    program, log = Path(sys.executable).with_name("objstore-node"), folder / "server.log"
    environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "OBJSTORE_WORKERS": "2"}
    environment |= {"MINIO_ROOT_USER": KEYS[0], "MINIO_ROOT_PASSWORD": KEYS[1]}
    command = [program, "server", folder / "data", "--address", f"127.0.0.1:{port}"]
    with running(command, environment | variables | {"MINIO_BROWSER": "off"}, log) as process:
        wait_until(lambda: "Status:" in log.read_text() or process.poll(), "the start")
        yield log.read_text()


@pytest.mark.system
def test_mc_event_and_watch(tmp_path):
    needs.require("mc")
    port = free_port()
    mc = Mc(tmp_path, f"http://127.0.0.1:{port}", *KEYS)
    with EventReceiver() as receiver:
        variables = {
            "MINIO_NOTIFY_WEBHOOK_ENABLE_PRIMARY": "on",
            "MINIO_NOTIFY_WEBHOOK_ENDPOINT_PRIMARY": receiver.url,
        }
        with minio_server(tmp_path, port, variables) as banner:
            assert f"SQS ARNs: {ARN}" in banner
            assert json.loads(mc("admin info --json s"))["info"]["sqsARN"] == [ARN]
            mc("mb s/box")
            mc("event add s/box arn:minio:sqs::OTHER:webhook", fails=True)
            mc(f"event add s/box {ARN} --suffix .txt")
            assert "overlapping" in mc(f"event add s/box {ARN} --suffix .txt", fails=True)
            mc(f"event add s/box {ARN} --suffix .txt --ignore-existing")
            mc(f"event add s/box {ARN} --event put --prefix logs/")
            assert 'suffix=".txt"' in mc("event ls s/box")

            mc("pipe --attr color=red 's/box/dir/a b.txt'", stdin="hello")
            (record,) = receiver.wait(1)
            assert receiver.messages[0]["Key"] == "box/dir/a b.txt"
            assert receiver.messages[0]["EventName"].startswith("s3:ObjectCreated:")
            entry = record["s3"]["object"]
            assert (entry["key"], entry["contentType"]) == ("dir%2Fa+b.txt", "text/plain")
            assert entry["userMetadata"]["X-Amz-Meta-Color"] == "red"

            mc(f"event rm s/box {ARN} --event put --prefix logs/")
            assert len(mc("event ls s/box").splitlines()) == 1
            mc("event rm s/box --force")
            for verb in ("add", "rm"):
                mc(f"event {verb} s/box arn:aws:sqs:::webhook-PRIMARY --event put --prefix a/")
            assert not mc("event ls s/box")
            check_watch(mc, tmp_path / "watch.log")
    with minio_server(tmp_path, port, {}):
        assert not json.loads(mc("admin info --json s"))["info"].get("sqsARN")


@pytest.mark.system
def test_an_init_script_adds_a_target(tmp_path):
    needs.require("mc")
    port = free_port()
    mc = Mc(tmp_path, f"http://127.0.0.1:{port}", *KEYS)
    with EventReceiver() as receiver:
        for start in (1, 2):  # The script runs at every start.
            with minio_server(tmp_path, port, {}):
                assert bool(json.loads(mc("admin info --json s"))["info"].get("sqsARN")) == (
                    start == 2
                )
                settings = f"endpoint={receiver.url} auth_token='Bearer hidden' queue_limit=0"
                mc(f"admin config set s notify_webhook:PRIMARY {settings}")
                assert '"success"' in mc("admin service restart s --json --wait")
                assert json.loads(mc("admin info --json s"))["info"]["sqsARN"] == [ARN]
                shown = mc("admin config get s notify_webhook --json")
                assert receiver.url in shown
                assert "hidden" not in shown
                mc("mb --ignore-existing s/box")
                mc(f"event add s/box {ARN} --event put --ignore-existing")
                mc(f"cp read.json s/box/{start}")
                wait_until(
                    lambda key=f"box/{start}": any(one["Key"] == key for one in receiver.messages),
                    "the event",
                )


def check_watch(mc, log):
    for events, target in (("get", "s"), ("get,replica", "s/box"), ("bucket-creation", "s/box")):
        command = [needs.program("mc"), "watch", "--events", events, target]
        with running(command, mc.environment, log):
            wait_until(lambda: "`mc admin trace`" in log.read_text(), "the advice")
    with running([needs.program("mc"), "watch", "--json", "s/box"], mc.environment, log):
        wait_until(lambda: mc("cp read.json s/box/é+") and log.read_text(), "the first event")
        assert json.loads(log.read_text().splitlines()[0])["events"]["path"].endswith("/box/é+")
        mc("rm 's/box/dir/a b.txt'")
        wait_until(lambda: "s3:ObjectRemoved:Delete" in log.read_text(), "the removal")
    event = json.loads(log.read_text().splitlines()[-1])["events"]
    assert event["path"].endswith("/box/dir/a b.txt")
