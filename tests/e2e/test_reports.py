"""Access logs and inventory on a real server with workers: shutdown, boto3 and the command line."""

from __future__ import annotations

import json
import os
import subprocess
import sys

from objstore.testing import S3Server
from tests.kit.clients.processes import scatter
from tests.kit.clients.reports import inventory, logged_ids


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
