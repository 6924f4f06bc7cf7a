"""The key service with Vault's transit engine: against a real Vault, and against its stand-in for the fast tier."""

from __future__ import annotations

import asyncio
import base64
import socket
from contextlib import AsyncExitStack, closing
from dataclasses import replace

import pytest

from objstore.cluster.control.sqlite_store import SqliteControlStore
from objstore.config.settings import KmsSettings, Secret
from objstore.encryption.key_service import KeyService
from objstore.encryption.key_status import key_status
from objstore.encryption.vault_client import VaultClient
from objstore.model.errors import (
    CorruptRecord,
    KmsKeyNotFound,
    KmsUnavailable,
    MasterKeyUnavailable,
)
from tests.kit.fakes.memory_vault import memory_vault
from tests.kit.machines.vault_process import vault_process
from tests.needs import require

DATA_KEY = bytes(range(32))


@pytest.fixture(params=["memory", pytest.param("real", marks=pytest.mark.system)])
def vault(request, tmp_path):
    if request.param == "real":
        require("vault")
    with vault_process(tmp_path) if request.param == "real" else memory_vault() as running:
        yield running


def play(tmp_path, vault, *steps):
    """Run each step on its own control store. It gets a function that starts a key service with changed settings."""
    base = KmsSettings(
        vault_address=vault.address,
        vault_ca_file=vault.authority,
        vault_token=Secret(vault.token()),
    )

    async def run(step):
        async with AsyncExitStack() as stack:
            path = tmp_path / f"{step.__name__}.db"
            control = await stack.enter_async_context(SqliteControlStore.open(path))

            def service(**changes):
                return stack.enter_context(closing(KeyService(control, replace(base, **changes))))

            await step(vault, service, tmp_path)

    for step in steps:
        asyncio.run(run(step))


async def wrap_and_rotate(vault, service, _):
    keys = service()
    first = await keys.wrap(DATA_KEY, "", b"context")
    assert first.ciphertext.startswith(b"vault:v1:")
    assert await keys.current_version(await keys.rotate("")) == 2
    second = await keys.wrap(DATA_KEY, "", b"context")
    assert second.version == 2
    for wrapped in (first, second):
        assert await service().unwrap(wrapped, b"context") == DATA_KEY
    with pytest.raises(CorruptRecord):
        await keys.unwrap(first, b"other")
    vault.call("transit/keys/made-in-vault")
    named = await keys.wrap(DATA_KEY, "alias/made-in-vault", b"")
    assert await keys.unwrap(named, b"") == DATA_KEY
    assert await keys.ring.seals() == set()


async def clients_create_no_keys(vault, service, _):
    keys = service(vault_token=Secret(vault.root_token))
    for key_id in ("unknown", "unknown", "../../sys/seal", "a/rotate", "a?b", "..", "a\r\nX: y"):
        with pytest.raises(KmsKeyNotFound):
            await keys.check(key_id)
    assert await keys.keys() == []


async def a_lost_key_is_not_replaced(vault, service, _):
    options = {"kms_default_key": "lost", "vault_token": Secret(vault.root_token)}
    running = service(**options)
    wrapped = await running.wrap(DATA_KEY, "", b"")
    vault.call("transit/keys/lost/config", deletion_allowed=True)
    vault.call("transit/keys/lost", "DELETE")
    for keys in (running, service(**options)):
        with pytest.raises(MasterKeyUnavailable, match="does not exist"):
            await keys.check("")
    assert await running.transit.latest_version("lost") is None
    vault.call("transit/keys/lost")
    writes = (service(**options).check(""), running.wrap(DATA_KEY, "", b""))
    for attempt in (*writes, running.unwrap(wrapped, b""), running.rotate("")):
        with pytest.raises(MasterKeyUnavailable, match="not the key that this store has used"):
            await attempt
    without = service(kms_default_key="lost", vault_address="")
    for attempt in (without.check(""), without.unwrap(wrapped, b"")):
        with pytest.raises(MasterKeyUnavailable, match="set vault_address"):
            await attempt


async def local_keys_move_to_vault(_vault, service, _):
    before = await service(vault_address="").wrap(DATA_KEY, "", b"")
    keys = service()
    await keys.protect()
    assert (await keys.wrap(DATA_KEY, "", b"")).ciphertext.startswith(b"vault:")
    assert await keys.unwrap(before, b"") == DATA_KEY


async def the_secret_key_is_optional_after_a_move(_vault, service, _):
    secret = Secret(base64.b64encode(DATA_KEY).decode())
    missed = await service(vault_address="", kms_secret_key=secret).wrap(DATA_KEY, "", b"")
    keys = service()
    assert "has none" in (await key_status(keys)).key_error
    await service(kms_secret_key=secret).protect()
    assert (await key_status(keys)).key_error == ""
    with pytest.raises(MasterKeyUnavailable):
        await keys.unwrap(missed, b"")
    assert "has none" in (await key_status(keys)).key_error


async def tokens_are_renewed_and_replaced(vault, service, tmp_path):
    file, token = tmp_path / "token", vault.token(period="1h")
    file.write_text(f"{token}\r\n", encoding="utf-16")
    keys = service(vault_token=Secret(""), vault_token_file=file)
    await keys.check("")
    assert await keys.transit.client.renew_token() == 3600
    vault.call("auth/token/revoke", token=token)
    assert await keys.transit.client.renew_token() is None
    with pytest.raises(KmsUnavailable, match="rejected the token"):
        await keys.check("")
    file.unlink()
    with pytest.raises(KmsUnavailable, match="vault_token_file cannot be read"):
        await keys.check("")
    file.write_text(vault.token())
    await keys.check("")


async def approle_logs_in(vault, service, _):
    login = {
        "vault_token": Secret(""),
        "vault_role_id": "role",
        "vault_secret_id": Secret("secret"),
    }
    for mount, given in (
        ("team/apps", {"vault_approle_mount": "auth/team/apps/"}),
        ("approle", {}),
    ):
        with pytest.raises(KmsUnavailable, match="vault_approle_mount"):
            await service(**login, **given).check("")
        vault.call(f"sys/auth/{mount}", type="approle")
        vault.call(f"auth/{mount}/role/store", role_id="role", token_policies=["objstore"])
        vault.call(f"auth/{mount}/role/store/custom-secret-id", secret_id="secret")
        keys = service(**login, **given)
        await keys.check("")
        vault.call("auth/token/revoke", token=keys.transit.client._token)
        await keys.check("")


async def outages_are_retryable(vault, service, _):
    keys = service()
    wrapped = await keys.wrap(DATA_KEY, "", b"")
    vault.seal()
    for attempt in (keys.check(""), keys.unwrap(wrapped, b"")):
        with pytest.raises(KmsUnavailable, match="is sealed"):
            await attempt
    vault.unseal()
    assert await keys.unwrap(wrapped, b"") == DATA_KEY
    with pytest.raises(KmsUnavailable, match="check vault_mount"):
        await service(vault_mount="typo", vault_token=Secret(vault.root_token)).check("")
    if vault.authority is not None:
        with pytest.raises(KmsUnavailable, match="check vault_ca_file"):
            await service(vault_ca_file=None).check("")


def test_transit(tmp_path, vault):
    play(
        tmp_path,
        vault,
        wrap_and_rotate,
        clients_create_no_keys,
        a_lost_key_is_not_replaced,
        local_keys_move_to_vault,
        the_secret_key_is_optional_after_a_move,
        tokens_are_renewed_and_replaced,
        approle_logs_in,
        outages_are_retryable,
    )


def test_unexpected_responses_are_retryable_errors(tmp_path):
    async def step(vault, service, _):
        keys = service(vault_namespace="team/a")
        wrapped = await keys.wrap(DATA_KEY, "", b"")
        for reply, message in (
            ((307, b""), "redirect"),
            ((200, b"<html>"), "invalid response"),
            ((200, b'{"data": {"ciphertext": 1, "plaintext": 1}}'), "not from a transit engine"),
            ((429, b"{}"), "status 429"),
        ):
            vault.reply, vault.requests = reply, []
            for attempt in (keys.check(""), keys.unwrap(wrapped, b""), keys.check("other")):
                with pytest.raises(KmsUnavailable, match=message):
                    await attempt
            assert [headers["X-Vault-Namespace"] for _, headers in vault.requests] == ["team/a"] * 3
            assert all(headers["X-Vault-Request"] == "true" for _, headers in vault.requests)

    with memory_vault() as vault:
        play(tmp_path, vault, step)


def test_a_silent_or_closed_port_fails_without_showing_the_address(closed_address):
    async def call(address, timeout_s, message):
        settings = KmsSettings(vault_address=f"http://{address}", vault_token=Secret("token"))
        with pytest.raises(KmsUnavailable, match=message) as raised:
            await VaultClient(settings, timeout_s=timeout_s).call("transit/keys/a")
        assert "127.0.0.1" not in str(raised.value)

    asyncio.run(call(closed_address, 60, "cannot be reached"))
    with socket.create_server(("127.0.0.1", 0)) as silent:
        asyncio.run(call(f"127.0.0.1:{silent.getsockname()[1]}", 0.05, "did not respond"))
