"""Chosen credentials in `user add` and `key add`."""

from __future__ import annotations

import codecs
import json

import click
import pytest

from objstore.cli.admin.client import AdminClient

SECRET = "chosen/secret+0123456789"


def test_chosen_credentials_sign_requests(command, http_server, name, tmp_path):
    (tmp_path / "s").write_bytes(codecs.BOM_UTF16_LE + f"{SECRET}\r\n".encode("utf-16-le"))
    added = command(f"user add {name} --access-key {name}-1 --secret-key-file s")
    assert (added.return_value, added.stdout) == (0, f"Access key    {name}-1\n")
    command(f"key add {name} --access-key {name}-2 --secret-key-file -", stdin=f"{SECRET}\n")
    for key in (f"{name}-1", f"{name}-2"):
        sts = http_server.client("sts", aws_access_key_id=key, aws_secret_access_key=SECRET)
        assert sts.get_caller_identity()["Arn"].endswith(f"user/{name}")

    for key, secret in ((f"{name}-1", SECRET), (f"{name}-3", "short")):
        rejected = command(f"user add {name}-b --access-key {key} --secret-key {secret}")
        assert rejected.return_value == 1
        assert f"{name}-b" not in command("user list").stdout
    assert command(f"user remove {name}").return_value == 0


@pytest.mark.parametrize(
    ("options", "content", "message"),
    [
        ("--access-key app", b"", "requires both"),
        (f"--secret-key {SECRET}", b"", "requires both"),
        ("--access-key app --secret-key-file s", b"\n", "neither may be empty"),
        (f"--access-key app --secret-key {SECRET} --secret-key-file s", b"x", "not both"),
        ("--access-key app --secret-key-file s", b"x" * 5000, "too large"),
        ("--access-key app --secret-key-file s", b"\xff", "UTF-8"),
    ],
    ids=["no secret", "no key", "empty", "two secrets", "large", "binary"],
)
def test_incomplete_credentials_create_nothing(command, name, tmp_path, options, content, message):
    (tmp_path / "s").write_bytes(content)
    result = command(f"user add {name} {options}")
    assert isinstance(result.exception, click.UsageError)
    assert message in result.exception.format_message()
    assert name not in command("user list").stdout


def test_an_older_server_leaves_no_generated_key_behind(command, name, monkeypatch):
    send = AdminClient.__call__

    async def older(client, service, action, **parameters):
        if action == "CreateAccessKey":
            parameters = {"UserName": parameters["UserName"]}
        return await send(client, service, action, **parameters)

    monkeypatch.setattr(AdminClient, "__call__", older)
    command(f"user add {name}")
    before = command(f"key list {name}").stdout
    result = command(f"key add {name} --access-key {name} --secret-key {SECRET}")
    assert (result.return_value, "Upgrade it" in result.stderr) == (1, True)
    assert command(f"key list {name}").stdout == before
    assert command(f"user remove {name}").return_value == 0


def test_all_keys_are_listed_and_removals_are_confirmed(command):
    key = json.loads(command("user add listed --json").stdout)["access_key"]
    rows = [line.split() for line in command("key list --all").stdout.splitlines()]
    assert ["listed", "iam", key] in [[*row[:2], row[-1]] for row in rows]
    keys = json.loads(command("key list --all --json").stdout)["keys"]
    assert [one["access_key"] for one in keys] == [row[-1] for row in rows]
    assert (
        command(f"key remove listed {key}").stdout == f"Removed the access key {key} of listed.\n"
    )
    assert command("user remove listed --json").stdout == '{"ok": true}\n'
