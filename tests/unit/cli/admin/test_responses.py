"""Commands read the responses of older and newer servers, and undo a deletion from what their help says."""

from __future__ import annotations

import json
import subprocess
import sys
from contextlib import suppress
from datetime import datetime
from types import SimpleNamespace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from objstore.cli.admin.client import AdminClient
from objstore.cli.admin.pitr import _time
from objstore.operating_system.clock import SystemClock
from tests.kit.waiting import wait_until


@pytest.fixture
def s3(http_server, name):
    client = http_server.client()
    client.create_bucket(Bucket=name)
    client.put_object(Bucket=name, Key="cat", Body=b"meow")
    return client


@pytest.fixture
def rewrite(monkeypatch):
    """Pass every JSON object of the server's responses through a function."""
    send = AdminClient.api

    def install(change):
        async def api(*arguments, **options):
            return json.loads(json.dumps(await send(*arguments, **options)), object_hook=change)

        monkeypatch.setattr(AdminClient, "api", api)

    return install


def test_json_output_keeps_the_keys_of_a_newer_server(command, s3, name, rewrite):
    rewrite(lambda fields: fields | {"later": "é"})
    assert json.loads(command(f"snapshot add {name} s --json").stdout)["later"] == "é"
    assert json.loads(command(f"snapshot list {name} --json").stdout)["snapshots"][0]["later"]
    s3.delete_object(Bucket=name, Key="cat")
    assert json.loads(command(f"snapshot diff {name} s --json").stdout)["later"]
    assert json.loads(command(f"report status {name} --json").stdout)["access_log"]["later"]
    assert json.loads(command("clock --json").stdout)["later"]
    assert command(f"snapshot diff {name} s").stdout == "deleted  cat\n"


def test_fields_that_an_older_server_lacks_are_neither_needed_nor_printed(
    command, s3, name, rewrite
):
    later = {"snapshot", "undo_snapshot", "allow_data_loss", "phase", "physical_bytes"}
    later |= {"logical_bytes", "is_physical_partial", "other_jobs"}
    rewrite(lambda fields: {key: value for key, value in fields.items() if key not in later})
    command(f"snapshot add {name} s")
    result = command(f"snapshot restore {name} s --json")
    assert (result.return_value, later & json.loads(result.stdout).keys()) == (0, set())
    assert "(done): 0 restored" in command(f"pitr status {name}").stdout
    assert not later & json.loads(command("status --json").stdout).keys()


def test_an_unreadable_response_is_an_error_without_a_traceback(command, rewrite):
    rewrite(lambda fields: fields | {"silent": 7})
    result = command("clock")
    assert (result.return_value, result.stderr.split(":")[0]) == (1, "UnknownResponse")


def test_a_deletion_is_undone_with_a_relative_time(command, s3, name, monkeypatch):
    assert "`snapshot list`" in command(f"pitr restore {name} --at 10m").stderr
    command(f"pitr window {name} 1d")
    assert "or a later one" in command(f"pitr restore {name} --at", "10 minutes ago").stderr
    existed_ms = SystemClock().now() + 1
    wait_until(lambda: SystemClock().now() > existed_ms + 1)
    s3.delete_object(Bucket=name, Key="cat")
    later = SimpleNamespace(now=lambda: existed_ms + 5_400_000)
    monkeypatch.setattr("objstore.cli.admin.pitr.SystemClock", lambda: later)
    assert command(f"pitr restore {name} --at", "1h30m ago").return_value == 0
    assert s3.get_object(Bucket=name, Key="cat")["Body"].read() == b"meow"


@given(
    st.lists(st.sampled_from(["1", "9" * 20, ".", " ", "-", "m", "days", "ago", "T", "Z", "\n"]))
)
def test_any_text_gives_a_past_time_or_is_left_to_the_server(words):
    with suppress(ValueError):
        at = _time(text := "".join(words))
        assert (
            at == text
            or 0 <= datetime.fromisoformat(at).timestamp() <= SystemClock().now() / 1000 + 1
        )


def test_help_loads_no_response_type():
    code = (
        "import sys; from objstore.cli.main import cli; cli.main(['--help'], standalone_mode=False);"
        "sys.exit(any(name.startswith(('objstore.admin', 'apsw')) for name in sys.modules))"
    )
    subprocess.run([sys.executable, "-c", code], capture_output=True, check=True)
