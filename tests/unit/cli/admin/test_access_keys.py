"""Chosen credentials in `user add` and `key add`."""

from __future__ import annotations

import click
import pytest

from objstore.cli.admin.client import AdminClient

SECRET = "chosen/secret+0123456789"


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
