"""The commands `limit ...`."""

from __future__ import annotations

import json

import anyio
import click
import pytest

from tests.http.conftest import open_web


def listed(command, name, **where):
    limits = json.loads(command("limit list --json", **where).stdout)["limits"]
    return [(one["requests_per_s"], one["bytes_per_s"]) for one in limits if one["name"] == name]


@pytest.mark.parametrize("kind", ["user", "bucket", "account"])
def test_one_limit_keeps_the_other_and_both_end_with_their_subject(command, name, kind):
    command(f"{kind} add {name}")
    for options, limits in (
        ("--bandwidth 2MiB/s", [(None, 2 << 20)]),
        ("--requests 50", [(50, 2 << 20)]),
        ("--bandwidth none", [(50, None)]),
        ("--requests none", []),
        ("--requests 7 --bandwidth 1K", [(7, 1024)]),
    ):
        assert command(f"limit set {kind} {name} {options}").return_value == 0
        assert listed(command, name) == limits
    rows = [line.split() for line in command("limit list").stdout.splitlines() if name in line]
    assert rows == [[kind, name, name if kind == "account" else "root", "7", "1.0", "KiB"]]
    command(f"{kind} remove {name}")
    assert f"{kind} " in command(f"limit remove {kind} {name}").stderr
    command(f"{kind} add {name}")
    assert listed(command, name) == []
    command(f"{kind} remove {name}")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("user ann", "Give --requests, --bandwidth or both"),
        ("user ann --requests 0", "is not a whole number from 1"),
        ("user ann --requests 1.5", "is not a whole number from 1"),
        ("user ann --bandwidth 0", "is not between 1KiB and 1TiB"),
        ("user ann --bandwidth fast", "is not a size"),
        ("group ann --requests 1", "'group' is not one of 'user'"),
    ],
)
def test_bad_values_are_explained(command, options, message):
    error = command(f"limit set {options}").exception
    assert isinstance(error, click.UsageError)
    assert message in error.format_message()


def test_limits_of_a_stopped_store(command, tmp_path, monkeypatch, small_layout):
    async def create():
        async with open_web(tmp_path / "data"):
            pass

    anyio.run(create)
    monkeypatch.setenv("OBJSTORE_ROOT_ACCESS_KEY", "root-key")
    monkeypatch.setenv("OBJSTORE_ROOT_SECRET_KEY", "root-secret-0123456789")
    where = {"data": tmp_path / "data"}
    command("limit set bucket box --requests 5", **where)
    assert listed(command, "box", **where) == [(5, None)]
    command("limit remove bucket box", **where)
    assert command("limit list", **where).stdout == "No rate limit is set.\n"
    assert command("top", **where).stdout == "The server is stopped.\n"
