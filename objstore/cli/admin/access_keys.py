"""Creation of access keys on the command line, with generated or chosen credentials."""

from __future__ import annotations

from typing import TYPE_CHECKING, BinaryIO, Final

import click

from objstore.cli.admin import api
from objstore.cli.errors import RequestError
from objstore.cli.options import option_group
from objstore.cli.output import echo, echo_response
from objstore.config.text import decode, plain

if TYPE_CHECKING:
    from xml.etree.ElementTree import Element

__all__ = ["chosen_key", "create_key", "key_options", "print_all_keys", "print_key"]

_FILE_BYTES_MAX: Final = 4096


key_options: Final = option_group(
    click.option(
        "--access-key",
        metavar="KEY",
        help="Access key ID to use; requires a secret key.  [default: generate both]",
    ),
    click.option(
        "--secret-key",
        metavar="SECRET",
        help="Secret key to use. Other local users can see it in the process list, so prefer --secret-key-file.",
    ),
    click.option(
        "--secret-key-file",
        type=click.File("rb"),
        metavar="FILE",
        help="Read the secret key from this file; - is standard input.",
    ),
)
"""The options whose values `chosen_key` takes."""


def chosen_key(
    access_key: str | None, secret_key: str | None, secret_key_file: BinaryIO | None
) -> dict[str, str]:
    """Return the CreateAccessKey parameters for the chosen credentials; none if the server should generate them."""
    if secret_key_file is not None:
        if secret_key is not None:
            raise click.UsageError("Use either --secret-key or --secret-key-file, not both.")
        secret_key = _read_secret(secret_key_file)
    if access_key is None and secret_key is None:
        return {}
    if not access_key or not secret_key:
        raise click.UsageError(
            "Choosing credentials requires both --access-key and --secret-key (or --secret-key-file), and neither may be empty."
        )
    return {"AccessKeyId": access_key, "SecretAccessKey": secret_key}


def _read_secret(file: BinaryIO) -> str:
    data = file.read(_FILE_BYTES_MAX + 1)
    if len(data) > _FILE_BYTES_MAX:
        raise click.BadParameter("too large for a secret key", param_hint="--secret-key-file")
    try:
        return plain(decode(data))
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--secret-key-file") from error


async def create_key(
    client: api.Client, user_name: str, chosen: dict[str, str], *, is_json: bool
) -> None:
    """Create an access key for a user and print it. A chosen secret is not printed."""
    created = await client("iam", "CreateAccessKey", UserName=user_name, **chosen)
    access_key = created.findtext(".//AccessKeyId", "")
    if chosen and access_key != chosen["AccessKeyId"]:  # an older server ignores the parameters
        await client("iam", "DeleteAccessKey", UserName=user_name, AccessKeyId=access_key)
        raise RequestError(
            "NotImplemented",
            "This server version does not accept chosen credentials. Upgrade it, or omit --access-key and the secret key.",
        )
    print_key(created, {"user": user_name}, is_json=is_json, is_chosen=bool(chosen))


async def print_all_keys(client: api.Client, *, is_json: bool) -> None:
    """Print the keys of all users and accounts that the caller may list, sorted by their owner."""
    found, after = [], ""
    while True:
        page = await api.get(client, api.ShownKeys, "access-keys", is_all="true", after=after)
        found += page.keys
        if not (after := page.next or ""):
            break
    found.sort(key=lambda one: (one.owner, one.kind, one.created or ""))
    fields = ("owner", "owner_kind", "account_id", "kind", "status", "created", "access_key")
    keys = [{name: getattr(one, name) for name in fields} for one in found]
    lines = (f"{k.owner:<20} {k.kind:<16} {k.created or '-':<25} {k.access_key}" for k in found)
    echo_response({"keys": keys, "is_partial": page.is_partial}, lines, is_json=is_json)
    if page.is_partial:
        echo("The list is incomplete, because you may not list all keys.", err=True)


def print_key(
    created: Element, owner: dict[str, str], *, is_json: bool, is_chosen: bool = False
) -> None:
    key = {"access_key": created.findtext(".//AccessKeyId")}
    if not is_chosen:
        key["secret_key"] = created.findtext(".//SecretAccessKey")
    if expires := created.findtext(".//Expiration"):
        key["expiration"] = expires
    lines = [f"{name.replace('_', ' ').capitalize()}    {value}" for name, value in key.items()]
    echo_response(owner | key, lines, is_json=is_json)
    if not is_chosen:
        echo("Save the secret key now. It is not shown again.", err=True)
