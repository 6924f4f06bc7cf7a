"""Startup of `objstore-node server` or of MinIO, with the same command line and variables."""

from __future__ import annotations

import os
import shutil
import ssl
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from pathlib import Path

from tests.conformance.sdks.suite import Server, Suite, SuiteError
from tests.kit.clients.certificates import make_certificates
from tests.kit.machines.etcd_process import find_etcd
from tests.kit.waiting import wait_until

_PORTS = (9000, 9001, 9002)
"""All ports are free in a new network namespace."""


def check_minio() -> None:
    """Raise `SuiteError` unless the `minio` on the PATH is MinIO."""
    if not shutil.which("minio"):
        raise SuiteError("minio not found: run `make client-programs`")
    if b"objstore" in subprocess.check_output(["minio", "--version"]):
        raise SuiteError(f"{shutil.which('minio')} runs objstore, so it cannot be the peer")


@contextmanager
def serving(suite: Suite, server: Server, log: Path, *, cluster: bool) -> Iterator[Server]:
    """Start one server or three nodes, and yield the last one. Raises `SuiteError` if a node exits."""
    if suite.starts_server:
        yield server
        return
    state, ports = server.scratch.parent, _PORTS if cluster else _PORTS[:1]
    server = replace(server, port=ports[-1])
    if suite.tls:
        files = make_certificates(state)
        files.cert.rename(state / "public.crt")
        files.key.rename(state / "private.key")
        server = replace(server, authority=files.authority)
    nodes = [replace(server, port=port) for port in ports]
    volumes = [f"{node.url if cluster else ''}{state}/data-{node.port}" for node in nodes]
    program = "minio" if server.is_peer else Path(sys.executable).with_name("objstore-node")
    with log.open("w") as output, ExitStack() as stack:
        processes = []
        for node in nodes:
            command = [program, "server", *volumes, "--address", node.address, "--certs-dir", state]
            process = subprocess.Popen(
                command, env=_variables(suite, node), stdout=output, stderr=output
            )
            processes.append(stack.enter_context(process))
            stack.callback(process.terminate)

        def check_running() -> bool:
            if any(process.poll() is not None for process in processes):
                raise SuiteError(f"the server exited; see {log}")
            return True

        wait_until(lambda: check_running() and all(map(_is_ready, nodes)), log.read_text)
        yield server
        check_running()


def _variables(suite: Suite, server: Server) -> dict[str, str]:
    variables = os.environ | {
        "MINIO_ROOT_USER": server.access_key,
        "MINIO_ROOT_PASSWORD": server.secret_key,
        "MINIO_BROWSER": "off",
        "MINIO_UPDATE": "off",
    }
    if suite.kms:
        variables["MINIO_KMS_SECRET_KEY"] = f"{server.kms_key}:{'A' * 43}="
    if etcd := find_etcd():
        variables["PATH"] += f"{os.pathsep}{etcd.parent}"
    return variables | dict(suite.variables)


def _is_ready(server: Server) -> bool:
    context = ssl.create_default_context(cafile=server.authority) if server.authority else None
    url = f"{server.url}/minio/health/cluster"
    with suppress(OSError), urllib.request.urlopen(url, timeout=30, context=context):
        return True
    return False
