"""Commands that show what the admin API shows: what a person on a terminal needs, and what a script does."""

from __future__ import annotations

import json
import os
from urllib.request import urlopen

import anyio

from objstore.cli.admin import api
from objstore.cli.admin.api_commands import _placement_lines
from objstore.cli.admin.client import AdminClient
from objstore.cli.admin.status import _status_lines
from objstore.cli.healing import work_text
from objstore.config.settings import build_settings
from objstore.operating_system.clock import SystemClock
from objstore.server.node import open_node


def test_a_terminal_shows_what_the_console_shows(command, http_server) -> None:
    """After a dead drive somebody sits there at night, with a terminal and nothing else."""
    client = http_server.client()
    with http_server.bucket("cli-shown"):
        client.put_object(Bucket="cli-shown", Key="large +1", Body=os.urandom(300_000))
        client.put_object(Bucket="cli-shown", Key="small", Body=b"x")
        found = json.loads(command("locate cli-shown small --json").stdout)
        assert json.loads(command("explain cli-shown small --json").stdout) == found
        assert (found["size"], found["is_inline"]) == (1, True)
        largest = command("search cli-shown --order largest --limit 1").stdout
        assert "293.0 KiB  large +1\n2 objects" in largest
        told = command("status")
        assert (told.return_value, told.stdout.startswith("ready, 1 of 1 drive")) == (0, True)
        url = command("share add cli-shown small").stdout.strip()
        assert url.startswith(http_server.endpoint_url)  # from elsewhere `localhost` leads nowhere
        with urlopen(url) as answer:
            assert answer.read() == b"x"
        listed = command("share list").stdout
        assert "cli-shown/small" in listed
        assert command(f"share remove {listed.split()[0]}").return_value == 0
        assert command("share list").stdout == ""
        assert command("explain cli-shown none").return_value == 1


def test_status_and_placement_count_drives_and_name_the_redundancy() -> None:
    drive = {"directory": "/a", "is_up": True, "free_bytes": 1024, "size_bytes": 2048, "cause": ""}
    drive |= {"slot": "s", "reserve_bytes": 0, "errors": 0}
    offline = drive | {"directory": "/b", "is_up": False, "cause": "read-only"}
    cluster = {"state": "ready", "scheme": "1+1", "drives": [drive, offline], "problems": {}}
    ring = {"version": 1, "partitions": 1, "width": 2, "homes": [], "slots": []}
    cluster |= {"cluster_id": "c", "node_id": "n", "durable_shards_min": 1, "ring": ring}
    job = {"name": "gc", "is_running": True, "left": 3, "done": None, "ended": None}
    activity = api.decode(api.Activity, {"jobs": [], "other_jobs": [job]})
    assert list(_status_lines(api.decode(api.Cluster, cluster), api.HealthReport(), activity)) == [
        "ready, 1 of 2 drives online, objects stored as 2 copies",
        "  /a  1.0 KiB of 2.0 KiB free",
        "  /b  OFFLINE: read-only",
        "Job gc is running, 3 remaining",
    ]
    moving = api.decode(api.OtherJob, job | {"name": "catalog-rebalance"})
    assert work_text(moving) == ", 3 partitions remaining"
    found = {"size": 1, "hash": "f", "partition": 7, "is_inline": False, "scheme": "4+2"}
    found |= {"blocks_count": 1, "blocks": []}
    lines = list(_placement_lines(api.decode(api.Explanation, found), {}))
    assert lines[1:] == ["1 block, stored as 4+2 erasure coding", "... and 1 more block"]


def test_a_store_without_a_server_is_explained_too(command, tmp_path) -> None:
    """When the server does not start any more, one wants to know most."""
    settings = build_settings({"dirs": (tmp_path / "data",), "buckets": ("box",)})

    async def make() -> None:
        async with open_node(settings, clock=SystemClock()):
            pass

    anyio.run(make)
    assert command("status", data=tmp_path / "data").stdout.startswith(
        "stopped, 1 of 1 drive online, objects stored as 1 copy"
    )
    assert command("search box", data=tmp_path / "data").stdout == "0 objects, 0 B\n"


def test_option_that_the_server_does_not_know_asks_for_an_upgrade(command, monkeypatch):
    send = AdminClient.api

    async def newer(client, method, path, document=None, **options):
        return await send(client, method, path, document and document | {"racks": 2}, **options)

    monkeypatch.setattr(AdminClient, "api", newer)
    errors = command("tolerance --drives 2 --dry-run").stderr
    assert "unknown field `racks`" in errors
    assert "Upgrade it" in errors
