"""Access logs and inventory on real servers: workers, shutdown, websites, the command line and a change of the coordinator."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys

import pytest

from objstore.testing import S3Server
from tests.kit.clients.processes import scatter
from tests.kit.clients.reports import csv_rows, inventory, logged_ids, parse_records, read_objects
from tests.kit.clients.website import DOMAIN, public_policy, visit
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster
from tests.kit.waiting import wait_until
from tests.needs import require

LOGGING = {"LoggingEnabled": {"TargetBucket": "logs", "TargetPrefix": "log/"}}


@pytest.mark.system
def test_workers_flush_at_shutdown_and_the_command_runs_a_report():
    arguments = ["--workers", "2", "--access-log-flush-s", "3600"]
    with S3Server(buckets=["data", "logs"], arguments=arguments) as server:
        client = scatter(server.client())
        enabled = {"TargetBucket": "logs", "TargetPrefix": "log/"}
        enabled["TargetObjectKeyFormat"] = {"SimplePrefix": {}}
        client.put_bucket_logging(Bucket="data", BucketLoggingStatus={"LoggingEnabled": enabled})
        assert client.get_bucket_logging(Bucket="data")["LoggingEnabled"] == enabled
        responses = [client.put_object(Bucket="data", Key=f"k{n}", Body=b"x") for n in range(20)]
        assert server.stop() == 0
        server.start()
        ids = sorted(response["ResponseMetadata"]["RequestId"] for response in responses)
        assert logged_ids(client, "logs") == ids

        configuration = inventory("logs")
        client.put_bucket_inventory_configuration(
            Bucket="data", Id="daily", InventoryConfiguration=configuration
        )
        listed = client.list_bucket_inventory_configurations(Bucket="data")
        assert listed["InventoryConfigurationList"] == [configuration]

        def command(*words):
            keys = {
                "OBJSTORE_ROOT_ACCESS_KEY": server.access_key,
                "OBJSTORE_ROOT_SECRET_KEY": server.secret_key,
            }
            program = [sys.executable, "-c", "from objstore.cli.entry import main; main()"]
            return subprocess.run(
                [*program, "reports", *words, "--url", server.endpoint_url],
                env=os.environ | keys,
                capture_output=True,
                text=True,
                check=True,
            ).stdout

        assert json.loads(command("run", "data", "daily", "--wait", "--json"))["last"]["rows"] == 20
        lines = command("status", "data").splitlines()
        assert lines[0] == "Access log: s3://logs/log/"
        assert lines[-1].startswith("  Manifest: s3://logs/inventory/data/daily/")


def test_website_requests_are_logged():
    arguments = ["--website-domain", DOMAIN, "--access-log-flush-s", "0.1"]
    with S3Server(buckets=["site", "logs"], arguments=arguments) as server:
        client = server.client()
        client.put_object(Bucket="site", Key="index.html", Body=b"hello")
        client.put_bucket_policy(Bucket="site", Policy=public_policy("site"))
        website = {"IndexDocument": {"Suffix": "index.html"}}
        client.put_bucket_website(Bucket="site", WebsiteConfiguration=website)
        client.put_bucket_logging(Bucket="site", BucketLoggingStatus=LOGGING)
        for path in ("/", "/missing"):
            visit(server.port, f"site.{DOMAIN}", path)
        visit(server.port, f"site.{DOMAIN}", "/", "POST")

        def records():
            return parse_records(b"".join(read_objects(client, "logs", "log/").values()))

        wait_until(lambda: len(records()) == 3, "all records")
        assert sorted((r.operation, r.key, r.error, r.size, r.host) for r in records()) == [
            ("WEBSITE.GET.OBJECT", "index.html", "-", "5", f"site.{DOMAIN}"),
            ("WEBSITE.GET.OBJECT", "missing", "NoSuchKey", "-", f"site.{DOMAIN}"),
            ("WEBSITE.POST.OBJECT", "-", "MethodNotAllowed", "-", f"site.{DOMAIN}"),
        ]


SLOW_REPORTS = """
import asyncio, os
from objstore.jobs.buckets import inventory
from objstore.service.reports import inventory_rows

inventory.FILE_ROWS_MAX = inventory_rows._PAGE = 5
write = inventory.InventoryJob._write_file

async def write_unless_held(self, bucket, state, run):
    folder = os.environ["PYTHONPATH"]
    if len(run.files) == 2 and not os.path.exists(folder + "/held"):
        with open(folder + "/held", "w") as file:
            file.write(str(os.getpid()))
        await asyncio.Event().wait()
    return await write(self, bucket, state, run)

inventory.InventoryJob._write_file = write_unless_held
"""
"""The first coordinator stops after two files of a report, and leaves its process ID in the file `held`."""


@pytest.mark.system(long=True)
@pytest.mark.extended
def test_a_cluster_keeps_records_and_reports_when_nodes_stop(tmp_path):
    require("etcd")
    code, held = tmp_path / "code", tmp_path / "code" / "held"
    code.mkdir()
    (code / "objstore").symlink_to(CURRENT / "objstore")
    (code / "sitecustomize.py").write_text(SLOW_REPORTS)
    options = ["--workers", "2", "--access-log-flush-s", "3600"]
    with MixedCluster(tmp_path / "cluster") as store:
        store.start_all(code, options)
        client = scatter(store.client(0, attempts=10))
        for name in ("data", "logs"):
            client.create_bucket(Bucket=name)
        client.put_bucket_logging(Bucket="data", BucketLoggingStatus=LOGGING)
        keys = [f"k{number:02}" for number in range(22)]
        responses = [client.put_object(Bucket="data", Key=key, Body=b"x") for key in keys]
        store.restart(0, code, options)
        ids = {response["ResponseMetadata"]["RequestId"] for response in responses}
        assert ids <= set(logged_ids(client, "logs"))

        client.put_bucket_inventory_configuration(
            Bucket="data", Id="daily", InventoryConfiguration=inventory("logs")
        )
        wait_until(lambda: held.exists() and held.read_text(), "two files")
        pids = {process.pid: node for node, process in store.processes.items()}
        coordinator = pids[int(held.read_text())]
        os.killpg(store.processes[coordinator].pid, signal.SIGKILL)
        client = store.client((coordinator + 1) % 3, attempts=10)
        wait_until(lambda: len(read_objects(client, "logs", "inventory/")) == 8, "the report")
        files = read_objects(client, "logs", "inventory/")
        (manifest,) = (json.loads(data) for key, data in files.items() if key.endswith(".json"))
        assert [row[1] for f in manifest["files"] for row in csv_rows(files[f["key"]])] == keys
