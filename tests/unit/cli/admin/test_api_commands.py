"""Commands that show what the admin API shows: what a person on a terminal needs, and what a script does."""

from __future__ import annotations

import json
import os
from urllib.request import urlopen

import anyio

from objstore.cli.admin.api_commands import explain
from objstore.clock import SystemClock
from objstore.config.settings import build_settings
from objstore.server.node import open_node


def test_a_terminal_shows_what_the_console_shows(command, http_server) -> None:
    """After a dead drive somebody sits there at night, with a terminal and nothing else."""
    assert explain.name == "explain"
    client = http_server.client()
    with http_server.bucket("cli-shown"):
        client.put_object(Bucket="cli-shown", Key="large +1", Body=os.urandom(300_000))
        client.put_object(Bucket="cli-shown", Key="small", Body=b"x")
        found = json.loads(command("explain cli-shown small --json").stdout)
        assert (found["size"], found["is_inline"]) == (1, True)
        largest = command("search cli-shown --order largest --limit 1").stdout
        assert "293.0 KiB  large +1\n2 objects" in largest
        told = command("status")
        assert (told.return_value, told.stdout.startswith("ready, 1 drives")) == (0, True)
        url = command("share add cli-shown small").stdout.strip()
        assert url.startswith(http_server.endpoint_url)  # from elsewhere `localhost` leads nowhere
        with urlopen(url) as answer:
            assert answer.read() == b"x"
        listed = command("share list").stdout
        assert "cli-shown/small" in listed
        assert command(f"share remove {listed.split()[0]}").return_value == 0
        assert command("share list").stdout == ""
        assert command("explain cli-shown none").return_value == 1


def test_a_store_without_a_server_is_explained_too(command, tmp_path) -> None:
    """When the server does not start any more, one wants to know most."""
    settings = build_settings({"dirs": (tmp_path / "data",), "buckets": ("box",)})

    async def make() -> None:
        async with open_node(settings, clock=SystemClock()):
            pass

    anyio.run(make)
    assert command("status", data=tmp_path / "data").stdout.startswith("ready, 1 drives, 1+0")
    assert command("search box", data=tmp_path / "data").stdout == "0 objects, 0 B\n"
