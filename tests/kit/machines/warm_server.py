"""A test server that runs `objstore-node serve` itself, without the test controls of `S3Server`, from the kit's fork server.

    with WarmServer([directory], buckets=["bucket"]) as server:   # same arguments as S3Server
        ...
        server.kill()                                             # a real SIGKILL of a real process
        server.start()

`tuned`, `user` and `preload` are those of `tests.kit.machines.fork_server.fork_program`. `tests.kit.machines.layouts` has
presets for `tuned`:

    WarmServer([directory], tuned=QUICK | with_timeouts(suspect_s=1.0))
"""

from __future__ import annotations

import select
import signal
import socket
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Self

from objstore.operating_system import machine
from objstore.testing.forks import ServerProcess
from objstore.testing.server import S3Server, ServerFailed
from tests.kit.clients.processes import ONE_PROCESS
from tests.kit.machines.fork_server import fork_program
from tests.kit.machines.tuning import with_timeouts
from tests.kit.waiting import TIMEOUT_S, wait_until

__all__ = ["NO_RETRY_TIMEOUT", "WarmServer"]

MESSAGE_BYTES = 65_536
NO_RETRY_TIMEOUT = with_timeouts(commit_s=86_400.0, retry_s=86_400.0)
"""With this, a request that waits for a quorum instead of failing immediately never gets a response."""


class WarmServer(S3Server):
    """See the module docstring."""

    def __init__(
        self,
        *arguments: Any,
        tuned: Mapping[str, Any] | None = None,
        user: int | None = None,
        preload: Path | None = None,
        **more: Any,
    ) -> None:
        super().__init__(*arguments, **more)
        self._tuned = dict(tuned or {})
        self._user = user
        self._preload = preload

    def start(self) -> Self:
        """Start the process unless it is running, and wait until it is ready. Raises `ServerFailed`."""
        if not self.has_ended:
            return self
        self._detach_process()
        directories = [str(directory) for directory in self.directories]
        address = f"127.0.0.1:{self.port}"
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notifications:
            name = self._bind(notifications)
            process = self._process = fork_program(
                ["serve", *directories, "--address", address, *self._options()],
                ONE_PROCESS | self._full_environment() | {"NOTIFY_SOCKET": name},
                self.log_path,
                tuned=self._tuned,
                user=self._user,
                preload=self._preload,
            )
            self._pid = process.pid
            try:
                wait_until(lambda: self._is_ready(notifications, process), self.log_tail, every_s=0)
            except BaseException:
                self.kill()
                raise
        return self

    def stop(self) -> int:
        """Stop the server with SIGTERM, because it has no control channel. Return its exit code."""
        if (process := self._process) is None:
            return 0
        process.send_signal(signal.SIGTERM)
        try:
            return process.wait(TIMEOUT_S)
        finally:
            self.kill()

    def _bind(self, notifications: socket.socket) -> str:
        """Bind the socket, and return its name for `NOTIFY_SOCKET`."""
        if machine.is_linux():
            notifications.bind("")  # The kernel chooses a name, which every user can reach.
            return str(notifications.getsockname().decode().replace("\0", "@"))
        (path := self._scratch / "notify").unlink(missing_ok=True)
        notifications.bind(str(path))
        return str(path)

    def _is_ready(self, notifications: socket.socket, process: ServerProcess) -> bool:
        """Wait briefly for the readiness message that the server would send to systemd."""
        if select.select([notifications], [], [], 0.02)[0]:
            return b"READY=1" in notifications.recv(MESSAGE_BYTES)
        if (code := process.poll()) is not None:
            raise ServerFailed(f"server ended with {code}\n{self.log_tail()}")
        return False
