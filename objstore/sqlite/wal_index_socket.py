"""A Unix socket beside a database, which passes its WAL index to processes that have another `/dev/shm`.

It passes an `O_PATH` descriptor. That grants no access by itself, and closing it does not drop POSIX locks.
"""

from __future__ import annotations

import os
import socket
import stat
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from secrets import token_hex
from threading import Event, Thread
from typing import Final

from objstore.operating_system import machine

__all__ = ["offer_index", "offered_indexes", "remove_sockets"]

_TIMEOUT_S: Final = 5.0
_RETRY_S: Final = 0.1


@contextmanager
def offer_index(path: Path, index: int) -> Iterator[None]:
    """Pass the descriptor `index` to each process that connects. Raises `OSError`, or `RuntimeError` at the limit of threads."""
    database, stopped = path.stat(), Event()
    name = Path(f"{path}-socket-{database.st_ino}-{token_hex(4)}")
    with machine.unix_socket() as listener, ExitStack() as stack:
        machine.set_mode(listener.fileno(), stat.S_IMODE(database.st_mode))
        with _address(name) as address:
            listener.bind(address)
        stack.callback(_remove, name)
        with suppress(OSError):
            machine.set_owner(name, database.st_uid, database.st_gid)
        listener.listen()
        arguments = listener.dup(), os.dup(index), stopped
        Thread(target=_serve, args=arguments, name="wal-index", daemon=True).start()
        stack.callback(listener.shutdown, socket.SHUT_RDWR)
        stack.callback(stopped.set)
        yield


def _serve(listener: socket.socket, index: int, stopped: Event) -> None:
    while not stopped.is_set():
        try:
            with listener.accept()[0] as peer:
                machine.send_descriptors(peer, b"\1", [index])
        except OSError:
            stopped.wait(_RETRY_S)
    listener.close()
    os.close(index)


def offered_indexes(path: Path, stack: ExitStack) -> Iterator[Path]:
    """Yield a path to the index of each process that responds. It is valid until `stack` closes."""
    database = path.stat()
    for name in path.parent.glob(f"{path.name}-socket-{database.st_ino}-*"):
        with suppress(OSError), machine.unix_socket() as peer, _address(name) as address:
            peer.settimeout(_TIMEOUT_S)
            peer.connect(address)
            user = machine.peer_user_id(peer)
            for index in machine.receive_descriptors(peer, 1, 1)[1]:
                stack.callback(os.close, index)
                # The peer must not make root write to another user's file.
                if os.fstat(index).st_uid in {database.st_uid, user}:
                    yield Path(f"/proc/self/fd/{index}")


def remove_sockets(path: Path) -> None:
    """Remove the sockets that killed processes have left. No other process may have the database open."""
    for name in path.parent.glob(f"{path.name}-socket-*"):
        _remove(name)


def _remove(name: Path) -> None:
    with suppress(OSError):
        name.unlink()


@contextmanager
def _address(name: Path) -> Iterator[str]:
    """Yield a short path to a socket, because an address has at most 107 bytes."""
    directory = machine.open_file(name.parent, machine.ONLY_PATH)
    try:
        yield f"/proc/self/fd/{directory}/{name.name}"
    finally:
        os.close(directory)
