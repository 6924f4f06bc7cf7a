"""Starting, watching and killing processes."""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final

from objstore.operating_system.machine import linux_calls
from objstore.operating_system.machine.platforms import C_LIBRARY, is_linux, unsupported

if sys.platform == "win32":
    from objstore.operating_system.machine import windows


__all__ = [
    "KILLED",
    "after_fork",
    "exit_descriptor",
    "fork_session",
    "has_seccomp",
    "is_exiting",
    "is_running",
    "kill_group",
    "kill_process",
    "own_group",
    "release_ports",
    "spawn_detached",
]


KILLED: Final = -9
"""The return code of a process that SIGKILL has ended."""
_PR_GET_SECCOMP: Final = 21
_PIDFD_GETFD: Final = 438


def own_group() -> dict[str, Any]:
    """Return the arguments of `Popen` that put a child in its own process group, which Ctrl-C does not reach."""
    if sys.platform == "win32":
        return {"creationflags": subprocess.CREATE_NEW_PROCESS_GROUP}
    return {"start_new_session": True}


def fork_session() -> int:
    """Fork a process that leads its own session. Return its ID, or 0 in the child. Raises `OSError`."""
    if sys.platform == "win32":
        raise unsupported()
    if not (pid := os.fork()):
        os.setsid()
    return pid


def after_fork(in_child: Callable[[], None]) -> None:
    """Have a function called in each process that is forked from this one."""
    if sys.platform != "win32":
        os.register_at_fork(after_in_child=in_child)


def spawn_detached(
    command: Sequence[str], environment: Mapping[str, str], standard_input: int
) -> None:
    """Start a process without output that may outlive this one, and that Ctrl-C does not reach. Raises `OSError`."""
    if sys.platform == "win32":
        raise unsupported()
    os.posix_spawn(
        command[0],
        list(command),
        environment,
        setpgroup=0,  # The builds of conda-forge lack the option `setsid`.
        file_actions=[
            (os.POSIX_SPAWN_DUP2, standard_input, 0),
            *((os.POSIX_SPAWN_OPEN, number, os.devnull, os.O_RDWR, 0) for number in (1, 2)),
        ],
    )


def is_running(pid: int) -> bool:
    """Return whether a process of this user exists."""
    if sys.platform == "win32":  # There, `os.kill(pid, 0)` sends Ctrl-C.
        return windows.is_running(pid)
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True


def kill_process(pid: int) -> None:
    """Kill a process at once. Raises `ProcessLookupError` if it does not exist."""
    if sys.platform == "win32":
        windows.kill(pid)
    else:
        os.kill(pid, signal.SIGKILL)


def kill_group(leader: int) -> None:
    """Kill a process that was started with `own_group`, and its children. Windows kills only the process."""
    if leader <= 0:  # That would mean the caller's own group.
        raise ValueError(f"invalid process ID {leader}")
    # macOS refuses to signal a process that has already exited.
    with suppress(ProcessLookupError, PermissionError):
        if sys.platform == "win32":
            windows.kill(leader)
        else:
            os.killpg(leader, signal.SIGKILL)


def exit_descriptor(pid: int) -> int:
    """Return a descriptor that becomes readable when a process exits. Raises `OSError` before Linux 5.3."""
    if sys.platform != "linux":
        raise unsupported()
    return linux_calls.pidfd_open(pid)


def has_seccomp() -> bool:
    return is_linux() and bool(C_LIBRARY.prctl(_PR_GET_SECCOMP))


def release_ports(child: int) -> None:
    """Shut down the TCP sockets of a child that is about to be killed. A hung drive can keep it from closing them."""
    if sys.platform != "linux" or has_seccomp():
        return  # A seccomp filter could kill this process for the attempt.
    with suppress(OSError), ExitStack() as stack:
        os.waitid(os.P_PID, child, os.WEXITED | os.WNOHANG | os.WNOWAIT)  # Fails for a stranger.
        stack.callback(os.close, process := exit_descriptor(child))
        for link in Path(f"/proc/{child}/fd").iterdir():
            with suppress(OSError, ValueError):
                if str(link.readlink()).startswith("socket:"):
                    copy = C_LIBRARY.syscall(_PIDFD_GETFD, process, int(link.name), 0)
                    with socket.socket(fileno=copy) as end:
                        if end.proto == socket.IPPROTO_TCP:
                            end.shutdown(socket.SHUT_RDWR)


def is_exiting(pid: int) -> bool:
    """Return whether a process has been killed or has released its memory. A hung drive can keep it from completing its exit."""
    try:
        lines = Path(f"/proc/{pid}/status").read_bytes().splitlines()
    except OSError:
        return False
    status = {name: value for name, _, value in (line.partition(b":") for line in lines)}
    if b"ShdPnd" not in status:  # Not Linux's format.
        return False
    is_killed = int(status[b"ShdPnd"], 16) & (1 << (-KILLED - 1))
    return bool(is_killed) or b"VmSize" not in status
