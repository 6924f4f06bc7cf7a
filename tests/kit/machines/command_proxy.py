"""A stand-in for `objstore-node` that runs the command in a fork. `tests.kit.machines.fork_server.command_proxy` installs it.

Usage: python -IS command_proxy.py SOCKET_NAME WORD...

The fork gets the standard streams, environment, working directory and umask of this process, and is killed when this process
ends. Signals are not forwarded. Only the standard library is imported, so that the start is quick.
"""

from __future__ import annotations

import json
import os
import socket
import struct
import sys

_RESPONSE = struct.Struct("!ii")
"""The process ID and the exit code."""
_SIGNALLED = 128


def _main(name: str, *words: str) -> int:
    request = {
        "command": [json.dumps({"proxy_umask": os.umask(0)}), *words],
        "environment": dict(os.environ),
        "folder": os.path.realpath(os.curdir),
    }
    message = json.dumps(request).encode() + b"\n"
    ours, theirs = socket.socketpair()
    with ours, theirs, socket.socket(socket.AF_UNIX) as server:
        socket.send_fds(ours, [b"."], (0, 1, 2))
        server.connect(f"\0{name}")
        sent = socket.send_fds(server, [message], (theirs.fileno(), 2))
        server.sendall(message[sent:])
        _, code = _RESPONSE.unpack(server.recv(_RESPONSE.size, socket.MSG_WAITALL))
    return int(code if code >= 0 else _SIGNALLED - code)


if __name__ == "__main__":
    sys.exit(_main(*sys.argv[1:]))
