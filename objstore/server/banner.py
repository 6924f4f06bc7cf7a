"""The startup banner: the server's address, its storage, its keys and first commands to try.

Lines fit 80 columns where paths and names allow. Commands are shell-quoted and reach this server with every release of the AWS
CLI. Releases before 2.13 and 1.29 ignore `AWS_ENDPOINT_URL` and would contact Amazon.
"""

from __future__ import annotations

import json
import os
import shlex
import sys
import textwrap
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from importlib.util import find_spec
from typing import Final, NamedTuple

from objstore import __version__
from objstore.config.addresses import ANY_HOST, Address, parse_address
from objstore.config.root_keys import KeyOrigin, RootKeys
from objstore.config.settings import ListenSettings, Settings
from objstore.model.instant import Instant
from objstore.server.banner_shells import usual_shell
from objstore.server.http.tls import is_trusted

__all__ = ["banner", "console_url", "endpoint_url", "ready_event"]

_WIDTH: Final = 80
_LABEL: Final = 16


def endpoint_url(address: Address, *, is_tls: bool) -> str:
    """Return the URL under which this machine reaches a listener."""
    return f"{'https' if is_tls else 'http'}://{Address(_host(address), address.port)}"


def _host(address: Address) -> str:
    return "127.0.0.1" if address.host in ANY_HOST else address.host


def banner(
    settings: Settings,
    address: Address,
    keys: RootKeys,
    *,
    notices: Sequence[str] = (),
    ready_after_s: float,
    is_kept: bool = False,
) -> str:
    """Return the text to print at readiness; holds the secret key only where it was made just now or is public.

    Where the text is kept (a log, a file), the commands read a secret from the store's own file instead.
    """
    endpoint = endpoint_url(address, is_tls=settings.listen.tls_cert is not None)
    lines = [
        f"objstore {__version__} is ready after {ready_after_s:.2f} s",
        "",
        f"  S3 endpoint   {settings.listen.public_url or endpoint}",
        *_console_line(settings.listen),
        f"  Region        {settings.s3.region}",
        *_directory_lines(settings),
        *(line for notice in notices for line in _folded(notice)),
        *_folded(f"Root keys     {_key_text(keys, is_kept=is_kept)}"),
    ]
    if keys.origin in {KeyOrigin.MADE, KeyOrigin.DEVELOPMENT}:
        lines += _first_steps(endpoint, _host(address), keys, settings, is_kept=is_kept)
    return "\n".join([*lines, ""])


def ready_event(
    settings: Settings,
    address: Address,
    keys: RootKeys,
    *,
    notices: Sequence[str] = (),
    ready_after_s: float,
    now: Instant,
) -> str:
    """Return the same facts as one event in JSON, for collectors that lose lines of another kind."""
    event = {
        "event": "ready",
        "version": __version__,
        "ready_after_s": round(ready_after_s, 2),
        "endpoint": settings.listen.public_url
        or endpoint_url(address, is_tls=settings.listen.tls_cert is not None),
        **({"console": url} if (url := console_url(settings.listen)) else {}),
        "region": settings.s3.region,
        "directories": [str(path) for path in settings.storage.dirs],
        **(
            {"catalog_directories": [*map(str, ssds)]}
            if (ssds := settings.storage.catalog_dirs)
            else {}
        ),
        "notices": [" ".join(notice.split()) for notice in notices],
        "root_keys": _key_text(keys, is_kept=True),
        "level": "info",
        "timestamp": datetime.fromtimestamp(now / 1000, UTC).isoformat().replace("+00:00", "Z"),
    }
    return json.dumps(event)


def console_url(listen: ListenSettings) -> str:
    """Return the URL under which this machine reaches the console; empty without one."""
    if not listen.console_address:
        return ""
    return endpoint_url(parse_address(listen.console_address), is_tls=listen.tls_cert is not None)


def _console_line(listen: ListenSettings) -> Iterator[str]:
    if url := console_url(listen):
        yield f"  Console       {url}"


def _directory_lines(settings: Settings) -> Iterator[str]:
    storage = settings.storage
    for label, paths in (("Data", storage.dirs), ("Catalog dirs", storage.catalog_dirs)):
        for number, path in enumerate(paths):
            yield f"  {'' if number else label:<14}{path}"


def _folded(text: str) -> list[str]:
    """Return a line with a label in front, in as many lines as it takes. Commands on further lines stay whole."""
    text, *commands = text.split("\n")
    return textwrap.wrap(
        text,
        _WIDTH,
        initial_indent="  ",
        subsequent_indent=" " * _LABEL,
        break_long_words=False,
        break_on_hyphens=False,
    ) + [" " * _LABEL + one for one in commands]


def _key_text(keys: RootKeys, *, is_kept: bool) -> str:
    match keys.origin:
        case KeyOrigin.MADE:
            return f"generated, {'' if is_kept else 'shown only once, '}saved in {keys.file}"
        case KeyOrigin.DEVELOPMENT:
            return "DEVELOPMENT MODE: the keys are public. Do not store real data."
        case KeyOrigin.STORED:
            return f"{keys.access_key}, secret key in {keys.file}"
        case KeyOrigin.GIVEN:
            return f"{keys.access_key}, from the settings"


def _first_steps(
    endpoint: str, host: str, keys: RootKeys, settings: Settings, *, is_kept: bool
) -> list[str]:
    """Return commands that work as they stand, each part pasted as a whole."""
    shell = usual_shell()
    export_secret = shell.export("AWS_SECRET_ACCESS_KEY", keys.secret_key.reveal())
    if is_kept and keys.file is not None:
        file = shlex.quote(str(keys.file.absolute()))
        secret = f"""$(sed -n 's/^secret_key = "\\(.*\\)"/\\1/p' {file})"""
        export_secret = f"export AWS_SECRET_ACCESS_KEY={secret}"
    trust = _trust(settings.listen, host)
    aws = f"aws --endpoint-url {shell.quote(endpoint)}{trust.flag} s3"
    program = [
        "import boto3",
        f's3 = boto3.client("s3", endpoint_url="{endpoint}"{trust.argument})',
        's3.create_bucket(Bucket="second")',
        's3.put_object(Bucket="second", Key="hello", Body=b"hello")',
        'print(s3.get_object(Bucket="second", Key="hello")["Body"].read())',
    ]
    return [
        "",
        f"Try it in another {shell.terminal}:",
        "",
        shell.export("AWS_ACCESS_KEY_ID", keys.access_key),
        export_secret,
        shell.export("AWS_DEFAULT_REGION", settings.s3.region),
        *trust.exports,
        *_out_of_the_way(endpoint, host),
        "",
        "then with the AWS CLI:",
        "",
        *_command(f"{aws} mb s3://first"),
        *_command(f"echo hello | {aws} cp - s3://first/hello"),
        "",
        "or with Python and boto3:",
        "",
        *shell.feed(_python(), program),
    ]


def _out_of_the_way(endpoint: str, host: str) -> Iterator[str]:
    """Yield what takes back settings for other servers, which the other terminal has as this one does."""
    from urllib.request import getproxies_environment, proxy_bypass  # noqa: PLC0415 - for first steps alone

    if "AWS_SESSION_TOKEN" in os.environ:
        yield usual_shell().unset("AWS_SESSION_TOKEN")
    proxies = getproxies_environment()
    if endpoint.partition(":")[0] in proxies and not proxy_bypass(host):
        # In small letters, which win over capitals.
        yield usual_shell().export("no_proxy", ",".join(filter(None, [proxies.get("no"), host])))


def _python() -> str:
    """Return a Python that has boto3, if this one does; that of `make run` does, a distribution's seldom."""
    return sys.executable if find_spec("boto3") else usual_shell().python


def _command(text: str) -> list[str]:
    """Return a command in as many lines as it takes."""
    if len(text) <= _WIDTH:
        return [text]
    lines = textwrap.wrap(text, _WIDTH - 4, break_long_words=False, break_on_hyphens=False)
    return [*(f"{line} {usual_shell().continuation}" for line in lines[:-1]), lines[-1]]


class _Trust(NamedTuple):
    """What makes clients accept the certificate for the address in the commands."""

    exports: tuple[str, ...] = ()
    flag: str = ""
    argument: str = ""


def _trust(listen: ListenSettings, host: str) -> _Trust:
    cert, key = listen.tls_cert, listen.tls_key
    if cert is None or key is None or is_trusted(cert, key, host):
        return _Trust()
    if is_trusted(cert, key, host, authority=cert):
        return _Trust((usual_shell().export("AWS_CA_BUNDLE", str(cert.absolute())),))
    return _Trust((), " --no-verify-ssl", ", verify=False")
