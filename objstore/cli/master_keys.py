"""The commands `master-key ...`, which manage the master keys of server-side encryption."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote

import click

from objstore.cli.admin.command import admin_command
from objstore.cli.options import hidden_alias
from objstore.cli.output import echo, echo_json
from objstore.model.plural import counted

if TYPE_CHECKING:
    from objstore.cli.admin.client import AdminClient

__all__ = ["master_key", "master_keys"]

_POLL_S: Final = 0.5
_STARTED: Final = (
    "The rewrap job has started. Follow it with: objstore-node master-key status --wait"
)
_PROTECTIONS: Final = {
    "none": "none",
    "key-file": "a secret key encrypts the key ring",
    "vault": "Vault holds new master keys",
}


@click.group("master-key", short_help="Manage the master keys of server-side encryption.")
def master_key() -> None:
    """Manage the master keys of SSE-S3 and SSE-KMS. No command shows or deletes a key.

    \b
    Examples:
      objstore-node master-key add invoices
      objstore-node master-key rotate invoices
      objstore-node master-key status
    """  # noqa: D301 - what click reads


@admin_command(
    master_key, "list", "List the master keys.", "  objstore-node master-key list", reads=True
)
async def list_keys(client: AdminClient, *, is_json: bool) -> None:
    keys = (await client.api("GET", "master-keys"))["keys"]
    if is_json:
        echo_json(json.dumps({"keys": keys}, indent=2))
        return
    width = max((len(key["name"]) for key in keys), default=0)
    for key in keys:
        version = "UNAVAILABLE" if key["error"] else f"version {key['version']}"
        default = "  default" if key["is_default"] else ""
        echo(f"{key['name']:<{width}}  {key['provider']}  {version}  {key['created']}{default}")


@admin_command(
    master_key,
    "add",
    "Create a master key for SSE-KMS, and print its ARN.",
    "  objstore-node master-key add invoices",
)
@click.argument("name")
async def create(client: AdminClient, name: str) -> None:
    echo((await client.api("POST", "master-keys", {"name": name}))["arn"])


@admin_command(
    master_key,
    "rotate",
    "Add a version to a master key, and rewrap its data keys.\n\n"
    "Without NAME, the default key is rotated. Object data is not rewritten, and older versions are kept.",
    "  objstore-node master-key rotate\n  objstore-node master-key rotate invoices",
)
@click.argument("name", required=False)
async def rotate(client: AdminClient, name: str | None) -> int:
    if name is None:
        name = (await client.api("GET", "master-keys"))["default_key"]
    key = await client.api("POST", f"master-keys/{quote(name, safe='')}/rotate", {})
    echo(f"{key['name']} is now at version {key['version']}.")
    return await _follow_rewrap(client)


@admin_command(
    master_key,
    "rewrap",
    "Wrap all data keys under the current master key versions.\n\nUse it after Vault has rotated a key, or to repeat a run.",
    "  objstore-node master-key rewrap",
)
async def rewrap(client: AdminClient) -> int:
    await client.api("POST", "master-keys/rewrap", {})
    return await _follow_rewrap(client)


@admin_command(
    master_key,
    "protect",
    "Move existing master keys to the configured secret key or Vault.\n\n"
    "First set kms_secret_key_file or vault_address on all nodes, and restart them.",
    "  objstore-node master-key protect",
)
@click.confirmation_option(
    prompt="Afterwards, every node and every restore needs this secret key or Vault. "
    "If it is lost, so are the encrypted objects. Continue?",
    help="Do not ask for confirmation.",
)
async def protect(client: AdminClient) -> int:
    state = await client.api("POST", "master-keys/protect", {})
    echo(f"Protection: {_PROTECTIONS[state['protection']]}.")
    return await _follow_rewrap(client)


@admin_command(
    master_key,
    "status",
    "Show the protection of the keys, Vault's state and the rewrap job.\n\nExit code: 0 no problems; 1 problems are listed.",
    "  objstore-node master-key status --wait",
    reads=True,
)
@click.option("--wait", "waits", is_flag=True, help="Wait until the rewrap job has ended.")
async def status(client: AdminClient, *, waits: bool, is_json: bool) -> int:
    state = await client.api("GET", "master-keys")
    if waits and state["rewrap"]["is_running"]:
        client.require_server("rewrap job", "master-key rewrap")
        state = await _wait(client, state)
    problems = [f"Problem: {text}" for text in dict.fromkeys(_problems(state)) if text]
    if is_json:
        echo_json(json.dumps(state, indent=2))
    else:
        for line in (*_status_lines(state), *problems):
            echo(line)
    return int(bool(problems))


async def _follow_rewrap(client: AdminClient) -> int:
    """A server runs the job in the background. On a stopped store, this command runs it to its end."""
    if not client.has_store_open:
        echo(_STARTED)
        return 0
    state = await client.api("GET", "master-keys")
    if not state["error"]:
        await client.run_job("rewrap")
        state = await _wait(client, state)
    run = state["rewrap"]
    if not run["is_running"] and not run["failed"]:
        echo(f"The rewrap job has ended: {counted(run['rewrapped'], 'data key')} rewrapped.")
        return 0
    for text in filter(None, dict.fromkeys(_problems(state))):
        echo(f"Problem: {text}", err=True)
    if run["is_running"]:
        echo("The rewrap job continues when the server starts.", err=True)
    return 1


async def _wait(client: AdminClient, state: Any) -> Any:
    import asyncio  # noqa: PLC0415 - `--help` does not need it

    while state["rewrap"]["is_running"] and not (state["vault"] or {}).get("error"):
        await asyncio.sleep(_POLL_S)
        state = await client.api("GET", "master-keys")
    return state


def _status_lines(state: Mapping[str, Any]) -> Iterator[str]:
    run = state["rewrap"]
    yield f"Keys        {len(state['keys'])}; the default key is {state['default_key']}"
    yield f"Protection  {_PROTECTIONS[state['protection']]}"
    if state["is_beside_data"]:
        yield "            Keys are stored beside the data: anyone who has the drives or a backup can decrypt objects."
    if vault := state["vault"]:
        yield f"Vault       {vault['address']} is {'unavailable' if vault['error'] else 'available'}"
    if run["is_running"] or run["ended"]:
        progress = "running" if run["is_running"] else f"ended {run['ended']}"
        yield f"Rewrap      {progress}: {counted(run['rewrapped'], 'data key')} rewrapped, {run['failed']} failed"


def _problems(state: Mapping[str, Any]) -> Iterator[str]:
    yield state["error"]
    yield (state["vault"] or {}).get("error", "")
    yield from (key["error"] for key in state["keys"])
    if state["needs_protect"]:
        yield "Some keys do not use the configured protection yet. Run `objstore-node master-key protect`."
    if state["rewrap"]["failed"]:
        yield f"The rewrap job skipped objects, which the log lists as `rewrap_failed`. {state['rewrap']['error']}"


master_key.add_command(hidden_alias(create, "create"))
master_keys: Final = hidden_alias(master_key, "master-keys")
