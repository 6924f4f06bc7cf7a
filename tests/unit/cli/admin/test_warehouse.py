"""The `warehouse` commands, and a warehouse in a backup."""

from __future__ import annotations

import json

import anyio
import yaml
from click.testing import CliRunner

from objstore.cli.main import cli
from tests.http.conftest import open_web
from tests.kit.clients.iam import ROOT
from tests.kit.clients.iceberg import IcebergClient, appending


def test_a_warehouse_is_created_shown_and_disabled(command, name, http_server):
    http_server.client("iam").create_user(UserName=f"iceberg-{name}")  # An interrupted run.
    assert f"user remove iceberg-{name}" in command(f"warehouse create {name}").stderr
    command(f"user remove iceberg-{name}")
    created = command(f"warehouse create {name} --client pyiceberg --credential-hours 0.5")
    (settings,) = yaml.safe_load(created.stdout)["catalog"].values()
    assert (settings["uri"], settings["warehouse"]) == (
        f"{http_server.endpoint_url}/_iceberg",
        name,
    )
    assert settings["credential"].partition(":")[0] in command(f"key list iceberg-{name}").stdout
    again = command(f"warehouse create {name}")
    assert f"key add iceberg-{name}" in again.stderr
    assert "ACCESS_KEY:SECRET_KEY" in again.stdout
    assert json.loads(command(f"warehouse create {name} --no-user --json").stdout)["user"] is None
    assert "last 0.5 h" in command(f"warehouse show {name}").stdout
    assert name in command("warehouse list").stdout.split()
    assert "no longer" in command(f"warehouse disable {name}").stdout
    assert "Nothing was changed" in command(f"warehouse disable {name}").stdout
    assert name not in json.loads(command("warehouse list --json").stdout)["buckets"]
    missing = command(f"warehouse show {name}")
    assert (missing.return_value, missing.stderr.partition(":")[0]) == (1, "NoSuchWarehouse")
    assert command("warehouse create Not/Valid").return_value == 1


def test_a_backup_holds_the_catalog_with_its_files(command, tmp_path, monkeypatch):
    data, backups, restored = (tmp_path / name for name in ("data", "backups", "restored"))
    monkeypatch.setenv("OBJSTORE_ROOT_ACCESS_KEY", ROOT[0])
    monkeypatch.setenv("OBJSTORE_ROOT_SECRET_KEY", ROOT[1])

    def run(*words):
        result = CliRunner().invoke(cli, list(map(str, words)), standalone_mode=False)
        assert (result.exception, result.return_value or 0) == (None, 0), result.output

    async def fill():
        async with open_web(data) as web:
            client = await IcebergClient.of_new_warehouse(web)
            await client.create("db.t")
            await client.commit("db.t", appending(1))

    async def read():
        async with open_web(restored) as web:
            assert await (await IcebergClient(web).signed_in(*ROOT)).snapshot_ids("db.t") == [1]

    anyio.run(fill)
    run("backup", data, "--to", backups)
    (backup,) = backups.glob("2*")
    run("restore", backup, "--to", restored)
    assert "db: t" in command("warehouse show box", data=restored).stdout
    anyio.run(read)
