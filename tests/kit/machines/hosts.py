"""Simulated hosts: one network namespace each, on a bridge, with links that can be cut, slowed and restored.

    with Hosts(3) as hosts:
        Popen([*hosts.prefix(0), "objstore-node", "serve"])        # on 198.18.N.1
        hosts.cut(0, 1)                                            # what 0 sends to 1 is lost; 1 still reaches 0
        hosts.mend()

The real host is also on the bridge, so clients can reach all of them. Addresses come from the range reserved for network tests
(RFC 2544). Leaving the block removes everything.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from types import TracebackType
from typing import Final, Self

__all__ = ["Hosts", "Loopback", "stable_network", "why_not"]

_NOBODY: Final = "02:00:00:00:00:fe"
"""A hardware address that no machine has: what is sent to it is lost, and the sender is told nothing."""
_OWN: Final = 254
"""This machine's number on the bridge."""
_NOTIFICATION_S: Final = 1.0
"""Time for browsers to receive the kernel's notification of an address change."""


def stable_network() -> AbstractContextManager[None]:
    """Keep other tests from changing this machine's addresses: Chromium aborts all requests with `ERR_NETWORK_CHANGED`."""
    return _network_lock(fcntl.LOCK_SH)


@contextmanager
def _changing_network() -> Iterator[None]:
    with _network_lock(fcntl.LOCK_EX):
        yield
        time.sleep(_NOTIFICATION_S)


@contextmanager
def _network_lock(mode: int) -> Iterator[None]:
    path = Path(tempfile.gettempdir()) / "objstore-test-network.lock"
    with path.open("r" if path.exists() else "a") as lock:  # Another user may own the file.
        fcntl.flock(lock, mode)
        yield


def why_not() -> str:
    """Return what is missing to make such machines; empty where they can be made."""
    if os.geteuid() != 0:
        return "not root"
    if shutil.which("ip") is None or shutil.which("tc") is None:
        return "no ip and tc (iproute2)"
    try:
        with Hosts(1):
            return ""
    except OSError as error:
        return str(error)


class Loopback:
    """Hosts that are only loopback addresses of this machine. Links cannot be cut."""

    def __init__(self) -> None:
        """The network is private to this process, so that fixed ports are free."""
        self._network = f"127.{64 + os.getpid() // 256 % 64}.{os.getpid() % 256}"

    def address(self, number: int) -> str:
        return f"{self._network}.{number + 1}"

    def prefix(self, number: int) -> Sequence[str]:
        return ()


class Hosts:
    """So many machines, numbered from 0."""

    def __init__(self, count: int) -> None:
        tag = os.getpid() % 65_536
        self._network = f"198.{18 + tag % 2}.{tag // 2 % 256}"
        self._bridge = f"objs{tag:x}"
        self._names = [f"{self._bridge}-{number}" for number in range(count)]
        self._is_cut: set[tuple[int, int]] = set()
        self._is_slow: set[int] = set()

    def address(self, number: int) -> str:
        """Return the address of a machine."""
        return f"{self._network}.{number + 1}"

    @_changing_network()
    def _create(self) -> None:
        _ip("link", "add", self._bridge, "type", "bridge")
        _disable_ipv6_address(self._bridge)
        _ip("address", "add", f"{self._network}.{_OWN}/24", "dev", self._bridge)
        _ip("link", "set", self._bridge, "up")
        for number, name in enumerate(self._names):
            _ip("netns", "add", name)
            _ip("link", "add", name, "type", "veth", "peer", "name", "eth0", "netns", name)
            _disable_ipv6_address(name)
            _ip("link", "set", name, "master", self._bridge, "up")
            _ip("-n", name, "address", "add", f"{self.address(number)}/24", "dev", "eth0")
            _ip("-n", name, "link", "set", "eth0", "up")
            _ip("-n", name, "link", "set", "lo", "up")

    def __enter__(self) -> Self:
        try:
            self._create()
        except BaseException:
            self._remove()
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._remove()

    @_changing_network()
    def _remove(self) -> None:
        for name in self._names:
            _ip("netns", "delete", name, is_sure=False)
            _ip("link", "delete", name, is_sure=False)  # which goes later than its other end
        _ip("link", "delete", self._bridge, is_sure=False)

    def prefix(self, number: int) -> Sequence[str]:
        """Return the words in front of a command that run it on a host."""
        return ("ip", "netns", "exec", self._names[number])

    def cut(self, sender: int, receiver: int) -> None:
        """Lose what one machine sends to another; the other way stays open."""
        where = self.address(receiver)
        _ip(
            *("-n", self._names[sender], "neighbour", "replace", where),
            *("lladdr", _NOBODY, "dev", "eth0", "nud", "permanent"),
        )
        self._is_cut.add((sender, receiver))

    def cut_off(self, number: int) -> None:
        """Part a machine from all others, and leave it to its clients."""
        for other in range(len(self._names)):
            if other != number:
                self.cut(number, other)
                self.cut(other, number)

    def slow(self, number: int, rate: str = "1mbit") -> None:
        """Let a machine send no quicker than this, in the words of tc(8)."""
        shape = ("tbf", "rate", rate, "burst", "32kb", "latency", "400ms")
        _run("tc", "-n", self._names[number], "qdisc", "replace", "dev", "eth0", "root", *shape)
        self._is_slow.add(number)

    def mend(self) -> None:
        """Make all links whole again."""
        for sender, receiver in self._is_cut:
            there = ("neighbour", "delete", self.address(receiver), "dev", "eth0")
            _ip("-n", self._names[sender], *there)
        for number in self._is_slow:
            _run("tc", "-n", self._names[number], "qdisc", "delete", "dev", "eth0", "root")
        self._is_cut.clear()
        self._is_slow.clear()


def _disable_ipv6_address(interface: str) -> None:
    """The kernel would add a link-local address seconds later, outside the lock. The command fails without IPv6."""
    _ip("link", "set", interface, "addrgenmode", "none", is_sure=False)


def _ip(*words: str, is_sure: bool = True) -> None:
    _run("ip", *words, is_sure=is_sure)


def _run(*command: str, is_sure: bool = True) -> None:
    """Run a command. Raises `OSError` with what it says, where it has to succeed."""
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode and is_sure:
        raise OSError(f"{' '.join(command)}: {done.stderr.strip()}")
