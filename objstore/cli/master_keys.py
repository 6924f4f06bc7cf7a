"""The commands `master-key ...`, which manage the master keys of server-side encryption."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Final
from urllib.parse import quote

import click

from objstore.cli.admin import api
from objstore.cli.admin.command import admin_command
from objstore.cli.options import command_group, hidden_alias
from objstore.cli.output import echo, echo_response, with_store
from objstore.model.plural import counted

__all__ = ["master_key", "master_keys"]

_POLL_S: Final = 0.5
_STARTED: Final = (
    "The rewrap job has started. Follow it with `objstore-node master-key status --wait`."
)
_PROTECTIONS: Final = {
    "none": "none",
    "key-file": "a secret key encrypts the key ring",
    "vault": "Vault holds new master keys",
}


master_key: Final = command_group(
    "master-key",
    "Manage the master keys of server-side encryption. SSE-S3 and SSE-KMS use them. No command shows or deletes one.",
    "master-key add invoices",
    "master-key rotate invoices",
    "master-key status",
)


@admin_command(master_key, "list", "List the master keys.", "master-key list", reads=True)
async def list_keys(client: api.Client, *, is_json: bool) -> None:
    state = await _state(client)
    echo_response({"keys": api.raw(state)["keys"]}, _key_lines(state.keys), is_json=is_json)


@admin_command(
    master_key,
    "add",
    "Create a master key for SSE-KMS, and print its ARN.",
    "master-key add invoices",
)
@click.argument("name")
async def create(client: api.Client, name: str, *, is_json: bool) -> None:
    key = await api.post(client, api.MasterKey, "master-keys", name=name)
    echo_response(key, [key.arn], is_json=is_json)


@admin_command(
    master_key,
    "rotate",
    "Add a version to a master key, and rewrap its data keys.\n\n"
    "Without NAME, the default key is rotated. Object data is not rewritten, and older versions are kept.",
    "master-key rotate",
    "master-key rotate invoices",
)
@click.argument("name", required=False)
async def rotate(client: api.Client, name: str | None, *, is_json: bool) -> int:
    if name is None:
        name = (await _state(client)).default_key
    key = await api.post(client, api.MasterKey, f"master-keys/{quote(name, safe='')}/rotate")
    echo_response(key, [f"{key.name} is now at version {key.version}."], is_json=is_json)
    return await _follow_rewrap(client, is_json=is_json)


@admin_command(
    master_key,
    "rewrap",
    "Wrap all data keys under the current master key versions.\n\nUse it after Vault has rotated a key, or to repeat a run.",
    "master-key rewrap",
)
async def rewrap(client: api.Client, *, is_json: bool) -> int:
    await client.api("POST", "master-keys/rewrap", {})
    code = await _follow_rewrap(client, is_json=is_json)
    echo_response({"ok": code == 0}, (), is_json=is_json)
    return code


@admin_command(
    master_key,
    "protect",
    "Move existing master keys to the configured secret key or Vault.\n\n"
    "First set kms_secret_key_file or vault_address on all nodes, and restart them.",
    "master-key protect",
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation. A script must pass this.")
async def protect(client: api.Client, *, yes: bool, is_json: bool) -> int:
    if not yes:  # Unlike `confirm`, this stops a script too, as it always has.
        need = "Afterwards, every node and every restore needs this secret key or Vault."
        question = f"{need} If it is lost, so are the encrypted objects. Continue?"
        click.confirm(question, abort=True, err=is_json)
    state = await api.post(client, api.MasterKeys, "master-keys/protect")
    echo_response(state, [f"Protection: {_PROTECTIONS[state.protection]}."], is_json=is_json)
    return await _follow_rewrap(client, is_json=is_json)


@admin_command(
    master_key,
    "status",
    "Show the protection of the keys, Vault's state and the rewrap job.\n\nExit code: 0 no problems; 1 problems are listed.",
    "master-key status --wait",
    reads=True,
)
@click.option("--wait", "waits", is_flag=True, help="Wait until the rewrap job has ended.")
async def status(client: api.Client, *, waits: bool, is_json: bool) -> int:
    state = await _state(client)
    if waits and state.rewrap.is_running:
        client.require_server("rewrap job", "master-key rewrap")
        state = await _wait(client, state)
    problems = [f"Problem: {with_store(text)}" for text in dict.fromkeys(_problems(state)) if text]
    echo_response(state, [*_status_lines(state), *problems], is_json=is_json)
    return 1 if problems else 0


async def _state(client: api.Client) -> api.MasterKeys:
    return await api.get(client, api.MasterKeys, "master-keys")


async def _follow_rewrap(client: api.Client, *, is_json: bool) -> int:
    """A server runs the job in the background. On a stopped store, this command runs it to its end."""
    if not client.has_store_open:
        echo(with_store(_STARTED), err=is_json)
        return 0
    state = await _state(client)
    if not state.error:
        await client.run_job("rewrap")
        state = await _wait(client, state)
    run = state.rewrap
    if not run.is_running and not run.failed:
        count = counted(run.rewrapped, "data key")
        echo(f"The rewrap job has ended: {count} rewrapped.", err=is_json)
        return 0
    for text in dict.fromkeys(_problems(state)):
        if text:
            echo(f"Problem: {with_store(text)}", err=True)
    if run.is_running:
        echo("The rewrap job continues when the server starts.", err=True)
    return 1


async def _wait(client: api.Client, state: api.MasterKeys) -> api.MasterKeys:
    while state.rewrap.is_running and not (state.vault and state.vault.error):
        await asyncio.sleep(_POLL_S)
        state = await _state(client)
    return state


def _key_lines(keys: list[api.MasterKey]) -> Iterator[str]:
    width = max((len(key.name) for key in keys), default=0)
    for key in keys:
        version = "UNAVAILABLE" if key.error else f"version {key.version}"
        default = "  default" if key.is_default else ""
        yield f"{key.name:<{width}}  {key.provider}  {version}  {key.created}{default}"


def _status_lines(state: api.MasterKeys) -> Iterator[str]:
    run = state.rewrap
    yield f"Keys        {len(state.keys)}; the default key is {state.default_key}"
    yield f"Protection  {_PROTECTIONS[state.protection]}"
    if state.is_beside_data:
        yield "            Keys are stored beside the data: anyone who has the drives or a backup can decrypt objects."
    if vault := state.vault:
        yield f"Vault       {vault.address} is {'unavailable' if vault.error else 'available'}"
    if run.is_running or run.ended:
        progress = "running" if run.is_running else f"ended {run.ended}"
        yield f"Rewrap      {progress}: {counted(run.rewrapped, 'data key')} rewrapped, {run.failed} failed"


def _problems(state: api.MasterKeys) -> Iterator[str]:
    yield state.error
    yield state.vault.error if state.vault else ""
    yield from (key.error for key in state.keys)
    if state.needs_protect:
        yield "Some keys do not use the configured protection yet. Run `objstore-node master-key protect`."
    if state.rewrap.failed:
        yield f"The rewrap job skipped objects, which the log lists as `rewrap_failed`. {state.rewrap.error}"


master_key.add_command(hidden_alias(create, "create"))
master_keys: Final = hidden_alias(master_key, "master-keys")
