"""The two ports of a node's etcd member, which a killed process keeps for as long as its drive hangs.

`machine.release_ports` closes them, but not under a seccomp filter. There, etcd uses `SO_REUSEPORT`, so that its successor
can listen beside it, and the kernel is told to give the successor every connection. etcd 3.4 has no such option.
"""

from __future__ import annotations

import socket
from typing import Final

from objstore.etcd.initial_members import CLIENT_OFFSET, MEMBER_OFFSET, NodeAddress
from objstore.etcd.member.process import listen_host
from objstore.etcd.member.version_check import minor_of
from objstore.operating_system import machine
from objstore.operating_system.child_processes import Child

__all__ = ["MemberPorts", "port_problem"]

_SHARES_PORTS: Final = 5
"""The first minor version of etcd with `--socket-reuse-port`."""
_HELD: Final = (
    "the previous etcd process cannot exit while its drive hangs, and holds the ports: "
    "reconnect or detach that drive, or reboot the machine"
)


class MemberPorts:
    """Hands the member's ports from one etcd process to the next, also when the member moves to another drive.

    Call `claim` and `options` only after all its processes were killed.
    """

    def __init__(self, own: NodeAddress) -> None:
        self._host = listen_host(own).strip("[]")
        self._ports = [own.port + offset for offset in (CLIENT_OFFSET, MEMBER_OFFSET)]
        self._started: list[Child] = []

    def note_start(self, process: Child) -> None:
        """Record a new etcd process, and forget those that have exited."""
        self._started = [*self._blocked(), process]

    def claim(self) -> str:
        """Prepare the ports for a new process. Return why it cannot have them, or an empty string."""
        blocked = self._blocked()
        for port in self._ports:
            problem = port_problem(self._host, port)
            if not problem:
                continue
            if not blocked:
                return problem
            # The kernel renumbers the listeners when one closes, so the rule is reliable only for two.
            if len(blocked) > 1 or not machine.prefer_second_listener(self._host, port):
                return _HELD
        return ""

    def options(self, version: str) -> list[str]:
        """Return the options for a new process. It never shares a port with one that this node has not killed."""
        is_shared = machine.has_seccomp() and minor_of(version) >= _SHARES_PORTS
        return ["--socket-reuse-port"] if is_shared and not self.claim() else []

    def _blocked(self) -> list[Child]:
        """Return the earlier etcd processes that have not exited, and so may still hold the ports."""
        return [process for process in self._started if process.returncode is None]


def port_problem(host: str, port: int) -> str:
    """Return why a port cannot be bound, or an empty string if it is free."""
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        socket.create_server((host, port), family=family).close()
    except OSError as error:
        return f"port {port} cannot be used: {error.strerror}"
    return ""
