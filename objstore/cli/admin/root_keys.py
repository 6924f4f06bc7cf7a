"""The command `objstore-node root-key rotate`."""

from __future__ import annotations

from http.client import HTTPException
from typing import BinaryIO, Final

from objstore.cli.admin import api
from objstore.cli.admin.access_keys import chosen_key, key_options
from objstore.cli.admin.command import admin_command
from objstore.cli.confirmation import confirm, yes_option
from objstore.cli.errors import RequestError
from objstore.cli.options import command_group
from objstore.cli.output import echo, echo_response, with_store
from objstore.model.startup import StartupError

__all__ = ["root_key"]

_TIMEOUT_S: Final = 90.0
"""A rotation waits until the lease of an unreachable node has ended."""
_UNKNOWN_OUTCOME: Final = frozenset(
    {"ServiceUnavailable", "InternalError", "500", "502", "503", "504"}
)
"""The numbers are responses of a proxy."""
_INTERRUPTED: Final = (
    "Replacing the root keys. If this command is interrupted and the old keys stop working, "
    "the new ones are in root-keys.toml in the server's data directories."
)
_FIND_KEYS: Final = (
    "start the server if it has stopped, and try the old keys. If it accepts them, repeat the command. "
    "If it rejects them, the new keys are in root-keys.toml in its data directories"
)
_STOPPED: Final = (
    "The server is stopped. If its settings have root keys that this command was not given, they still apply: "
    "repeat the command with those settings."
)


root_key: Final = command_group("root-key", "Replace the root keys.", "root-key rotate")


@admin_command(
    root_key,
    "rotate",
    "Replace the root keys, and revoke the old ones permanently.\n\n"
    "The change applies at once on all nodes, without a restart. It ends the sessions, presigned URLs and share links of the "
    "old keys. The new keys are printed, and saved in root-keys.toml in the data directories. Offline drives and nodes get them "
    "when they return.\n\n"
    "If the old keys are in the settings, the server ignores them from now on. Replace or remove them there.\n\n"
    "This raises the feature level to 7, after which you cannot roll back to release 0.5.0.",
    "root-key rotate --data data",
    "root-key rotate --access-key admin --secret-key-file new-secret",
)
@key_options
@yes_option
async def rotate(
    client: api.Client,
    *,
    access_key: str | None,
    secret_key: str | None,
    secret_key_file: BinaryIO | None,
    is_json: bool,
) -> None:
    chosen = chosen_key(access_key, secret_key, secret_key_file)
    confirm("Clients that use the current root keys lose their access at once.")
    request = {
        "access_key": chosen.get("AccessKeyId", ""),
        "secret_key": chosen.get("SecretAccessKey", ""),
    }
    echo(_INTERRUPTED, err=True)  # A command that is killed cannot say it afterwards.
    try:
        result = await client.api("POST", "root-keys/rotate", request, timeout_s=_TIMEOUT_S)
    except RequestError as error:
        raise _explained(error) from error
    except (OSError, HTTPException) as error:
        cause = f"the server stopped responding, and may have replaced the keys: {error}"
        raise StartupError(cause, next_step=_FIND_KEYS) from error
    client.use_keys(result["access_key"], result["secret_key"])
    lines = [f"Access key    {result['access_key']}"]
    if chosen:
        del result["secret_key"]
    else:
        lines.append(f"Secret key    {result['secret_key']}")
    echo_response(result, lines, is_json=is_json)
    echo("These are now the root keys. They are saved in root-keys.toml.", err=True)
    for problem in result["problems"]:
        where = f"on {', '.join(problem['nodes'])}, " if problem["nodes"] else ""
        echo(with_store(f"Warning: {where}{problem['text']}."), err=True)
    if client.has_store_open:
        echo(_STOPPED, err=True)


def _explained(error: RequestError) -> RequestError:
    if error.code == "NoSuchPath":
        return RequestError(
            error.code, "This server's release cannot rotate the root keys. Upgrade it."
        )
    if error.code in _UNKNOWN_OUTCOME:
        step = f"The keys may have been replaced. To find out, {_FIND_KEYS}."
        return RequestError(error.code, f"{error} {step}")
    return RequestError(error.code, str(error))
