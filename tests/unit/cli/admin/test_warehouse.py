"""The `warehouse` commands, and a warehouse in a backup."""

from __future__ import annotations

import hashlib
import json

import anyio
import pytest
import strictyaml
import yaml
from click.testing import CliRunner

from objstore.cli.admin.warehouse_files import merged_yaml
from objstore.cli.errors import RequestError
from objstore.cli.main import cli
from objstore.iceberg.client_settings import client_settings
from tests.http.conftest import open_web
from tests.kit.clients.iam import ROOT
from tests.kit.clients.iceberg import IcebergClient, appending, table_path
from tests.kit.clients.manifests import manifest_list
from tests.kit.clients.restore import RestoreClient


def test_a_warehouse_is_created_shown_and_disabled(command, name, http_server):
    http_server.client("iam").create_user(UserName=f"iceberg-{name}")  # An interrupted run.
    assert f"user remove iceberg-{name}" in command(f"warehouse add {name}").stderr
    assert command(f"warehouse add {name} --client duckdb").return_value == 1
    command(f"user remove iceberg-{name}")
    created = command(f"warehouse add {name} --client pyiceberg --credential-hours 0.5")
    (settings,) = yaml.safe_load(created.stdout)["catalog"].values()
    assert (settings["uri"], settings["warehouse"]) == (
        f"{http_server.endpoint_url}/_iceberg",
        name,
    )
    assert settings["credential"].partition(":")[0] in command(f"key list iceberg-{name}").stdout
    again = command(f"warehouse add {name}")
    assert settings["credential"] in again.stdout
    assert "ACCESS_KEY:SECRET_KEY" in command(f"warehouse show {name} --client spark").stdout
    assert json.loads(command(f"warehouse add {name} --no-user --json").stdout)["user"] is None
    assert "last 0.5 h" in command(f"warehouse show {name}").stdout
    assert name in command("warehouse list").stdout.split()
    assert "no longer" in command(f"warehouse remove {name}").stdout
    assert "Nothing was changed" in command(f"warehouse remove {name}").stdout
    assert name not in json.loads(command("warehouse list --json").stdout)["buckets"]
    missing = command(f"warehouse show {name}")
    assert (missing.return_value, missing.stderr.partition(":")[0]) == (1, "NoSuchWarehouse")
    assert command("warehouse add Not/Valid").return_value == 1


def test_a_derived_key_stays_with_a_warning_until_it_is_replaced(command, name, http_server):
    def add(options=""):
        result = command(f"warehouse add {name} --json {options}")
        user = json.loads(result.stdout)["user"]
        return user["access_key"], user["secret_key"], result.stderr

    def derived(access_key):
        root, salt = http_server.secret_key.encode(), f"objstore derived secret {access_key}"
        return hashlib.pbkdf2_hmac("sha256", root, salt.encode(), 200_000, 20).hex()

    user, first, old = f"iceberg-{name}", add(), "AKIA" + "A" * 16
    assert (add(), first[2]) == (first, "")
    assert first[1] != derived(first[0])
    command(f"key remove {user} {first[0]}")
    command(f"key add {user} --access-key {old} --secret-key {derived(old)}")
    *keys, warning = add()
    assert (keys, f"key remove {user} {old}" in warning) == ([old, derived(old)], True)
    assert command(f"warehouse show {name}").stderr == warning
    assert command(f"key list {user}").stderr == warning
    new = add("--new-key")
    assert (new[0] != old, new[2], add()) == (True, warning, new)
    command(f"key remove {user} {old}")
    assert add() == (*new[:2], "")


def test_a_settings_file_is_private_and_loses_no_secret(command, name, tmp_path):
    file, user = tmp_path / "settings", f"iceberg-{name}"
    file.write_text("catalog:\n  other:\n    token: abc\n")

    def save():
        result = command(f"warehouse add {name} --client pyiceberg --output settings")
        assert (result.return_value, result.stdout) == (0, ""), result.output
        other, own = yaml.safe_load(file.read_text())["catalog"].values()
        assert (other, file.stat().st_mode & 0o777) == ({"token": "abc"}, 0o600)
        return own["credential"]

    first = save()
    command(f"key remove {user} {first.partition(':')[0]}")
    assert f"key add {user}" in command(f"warehouse add {name}").stderr
    second = save()
    assert second != first
    assert first in file.read_text()
    chosen = f"{name}:a-chosen-secret"
    command(f"key add {user} --access-key {name} --secret-key a-chosen-secret")
    file.write_text(file.read_text().replace(second, chosen))
    assert save() == chosen
    command(f"key remove {user} {second.partition(':')[0]}")
    command(f"key add {user}")
    before = file.read_text()
    assert f"key remove {user}" in command(f"warehouse add {name} --client duckdb").stderr
    for path in ("settings", "missing/file", "/dev/null"):
        failed = command(f"warehouse add {name} --client duckdb --output {path} --no-user")
        assert (failed.return_value, failed.stderr.partition(":")[0]) == (1, "CannotSave")
    assert file.read_text() == before


@pytest.mark.parametrize(
    "text",
    [
        "",
        "max-workers: 2",
        "catalog:\nmax-workers: 2\n",
        "# mine\r\ncatalog: # all\r\n    a:\r\n        uri: x\r\n\r\n# end\r\nmax-workers: 2\r\n",
        "catalog:\n a:\n    lake: x\n 'lake':\n    uri: y\n# note\n    credential: k:s\n b:\n    uri: z\n",
    ],
)
def test_pyicebergs_other_settings_are_kept(text):
    settings = client_settings("http://host/_iceberg", "lake")["pyiceberg"]
    before, merged = yaml.safe_load(text) or {}, merged_yaml(text, settings)
    catalogs = (before.get("catalog") or {}) | yaml.safe_load(settings)["catalog"]
    assert yaml.safe_load(merged) == before | {"catalog": catalogs}
    assert strictyaml.load(merged).data["catalog"] == catalogs
    assert all(line in merged for line in text.splitlines())
    assert merged_yaml(merged, settings) == merged


@pytest.mark.parametrize("text", ["catalog: {a: {uri: x}}", '{"catalog": {}}', "SELECT 1;"])
def test_another_kind_of_file_is_not_edited(text):
    with pytest.raises(RequestError):
        merged_yaml(text, client_settings("http://host/_iceberg", "lake")["pyiceberg"])


@pytest.mark.usefixtures("small_layout")
def test_a_rollback_and_its_printed_undo_on_a_stopped_store(command, tmp_path, monkeypatch):
    data = tmp_path / "data"
    monkeypatch.setenv("OBJSTORE_ROOT_ACCESS_KEY", ROOT[0])
    monkeypatch.setenv("OBJSTORE_ROOT_SECRET_KEY", ROOT[1])
    monkeypatch.setattr("objstore.iceberg.rollback._POLLS", 1)

    async def fill():
        async with open_web(data) as web:
            client = await IcebergClient.of_new_warehouse(web)
            first = (await client.create("db.t"))["metadata-location"]
            await RestoreClient(web).snapshot("good")
            await client.commit("db.t", appending(1))
            await RestoreClient(web).ok("PUT", "snap-1.avro", manifest_list())
            await RestoreClient(web).ok("DELETE", first.removeprefix("s3://box/"))
            return first, (await client.ok("GET", table_path("db.t")))["metadata-location"]

    first, second = anyio.run(fill)
    done = command("warehouse rollback box db.t --snapshot good", data=data)
    assert (done.return_value, f"After:  db.t at {first}" in done.stdout) == (0, True), done.output
    undo = done.stdout.splitlines()[-1].partition("objstore-node ")[2]
    assert f'"metadata_location": "{second}"' in CliRunner().invoke(cli, f"{undo} --json").stdout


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
