#!/usr/lib/objstore/bin/python -I
"""The image's health check: `objstore-node healthcheck` for whichever address the container's server listens on.

A health check does not receive the container's command, so this reads `--address` and `--config` from the server process.
"""

# ruff: noqa: T201 - a command prints its result

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

from objstore.health.readiness_probe import ask_readiness, own_url
from objstore.model.startup import StartupError

TIMEOUT_S = 4.0


def find_server() -> tuple[list[str], dict[str, str]] | None:
    """Return the arguments, from the command on, and the environment of the server in this container."""
    container = Path("/proc/self/ns/mnt").readlink()
    for process in sorted(Path("/proc").glob("[0-9]*"), key=lambda path: int(path.name)):
        with contextlib.suppress(OSError, ValueError):
            _python, program, command, *rest = _strings(process / "cmdline")
            is_minio = (command == "minio" or command.startswith("-")) and "server" in rest
            is_server = command in {"serve", "server"} or is_minio
            is_ours = Path(program).name == "objstore-node"
            if is_ours and is_server and (process / "ns/mnt").readlink() == container:
                variables = (entry.partition("=") for entry in _strings(process / "environ"))
                return [command, *rest], {name: value for name, _, value in variables}
    return None


def server_url(arguments: Sequence[str], environ: Mapping[str, str]) -> str:
    """Return the S3 endpoint of a server that was started with these arguments and variables."""
    address = _option(arguments, "--address")
    overrides = {"OBJSTORE_ADDRESS": address} if address else {}
    config = _option(arguments, "--config")
    return own_url({**environ, **overrides}, Path(config) if config else None)


def main() -> int:
    server = find_server()
    if server is None:
        print("no objstore server is running in this container")
        return 1
    try:
        url = server_url(*server)
    except (StartupError, ValueError) as error:
        print(error)
        return 1
    is_ready, message = ask_readiness(url, timeout_s=TIMEOUT_S)
    if not is_ready and url.startswith("http:"):
        # Certificates can also come from flags or from MinIO's certificate directory.
        is_ready, secure = ask_readiness(url.replace("http", "https", 1), timeout_s=TIMEOUT_S)
        message = secure if is_ready else f"{message}\n{secure}"
    print(message)
    return 0 if is_ready else 1


def _option(arguments: Sequence[str], name: str) -> str | None:
    """Return the last value of an option, given as `NAME VALUE` or `NAME=VALUE`, with one dash or two."""
    value = None
    for argument, following in zip(arguments, [*arguments[1:], None], strict=True):
        if argument in {name, name[1:]}:
            value = following
        elif argument.startswith((f"{name}=", f"{name[1:]}=")):
            value = argument.partition("=")[2]
    return value


def _strings(file: Path) -> list[str]:
    return os.fsdecode(file.read_bytes()).split("\0")[:-1]


if __name__ == "__main__":
    sys.exit(main())
