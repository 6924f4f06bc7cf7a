"""A network namespace that has only loopback. Some suites default to public servers, so none may run outside it."""

from __future__ import annotations

import fcntl
import os
import shutil
import socket
import struct
import subprocess

from tests.conformance.sdks.suite import SuiteError

_GET_FLAGS, _SET_FLAGS, _UP = 0x8913, 0x8914, 1
_INTERFACE_REQUEST = struct.Struct("16sH22x")


def isolating_command() -> list[str]:
    """Return the command prefix that creates the namespace. Without the privilege, it also creates a user namespace."""
    error = "unshare (util-linux) not found"
    for options in ((), ("--user", "--map-root-user")) if shutil.which("unshare") else ():
        command = ["unshare", "--net", *options]
        probe = subprocess.run([*command, "true"], capture_output=True, text=True, check=False)
        if probe.returncode == 0:
            return command
        error = probe.stderr.strip()
    raise SuiteError(f"cannot create a network namespace, so no suite was run: {error}")


def enable_loopback() -> None:
    """Bring loopback up. Raises `SuiteError` if any other interface is up."""
    with socket.socket() as handle:
        for _, name in socket.if_nameindex():
            reply = fcntl.ioctl(handle, _GET_FLAGS, _INTERFACE_REQUEST.pack(name.encode(), 0))
            if name != "lo" and _INTERFACE_REQUEST.unpack(reply)[1] & _UP:
                raise SuiteError(f"the network interface {name} is up, so no suite was run")
        fcntl.ioctl(handle, _SET_FLAGS, _INTERFACE_REQUEST.pack(b"lo", _UP))


def isolated_environment() -> dict[str, str]:
    """Return the variables that a suite inherits: no credentials, endpoints or proxies."""
    kept = ("PATH", "LANG", "TMPDIR", "JAVA_HOME", "OBJSTORE_ETCD")
    return {name: os.environ[name] for name in kept if name in os.environ}
