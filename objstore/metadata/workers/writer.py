"""The catalog writer of a worker process: sends commands to the main process.

A command joins the main process's group commit and returns after COMMIT, so every process sees it from then on. A lost connection
raises `Unavailable`: the outcome is unknown.

The commands of one event loop iteration are sent in one system call, and so are the results of one commit. A command needs no
task or timer in either process. Each command is a separate RPC message, so one that waits for a slow drive does not delay the
others.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from objstore.metadata.sqlite.shared_reader import SharedReader
from objstore.metadata.state_machine.commands import AnyCommand, Command, CommandResult
from objstore.model.names import PartitionId
from objstore.rpc.framed_transport import FramedConnection
from objstore.rpc.method import Codec, Method
from objstore.rpc.router import Router

if TYPE_CHECKING:
    from objstore.metadata.replicas.hosting.host import ReplicaHost

__all__ = ["RemoteStore", "RemoteWriter", "register_replica_writer", "register_writer"]


class _Proposal(msgspec.Struct, frozen=True, array_like=True):
    partition: PartitionId
    command: Command


class _ReceivedProposal(_Proposal, frozen=True):
    """A command that the main process has received from a worker process.

    The field `command` is declared as the union of all command classes, so that the decoder can select the right one.
    """

    command: AnyCommand


_PROPOSAL: Final = Codec[_Proposal](
    msgspec.msgpack.Encoder().encode, msgspec.msgpack.Decoder(_ReceivedProposal).decode
)

SUBMIT: Final = Method[_Proposal, CommandResult]("catalog.submit", 60.0, request=_PROPOSAL)


class RemoteWriter:
    """Submits a worker process's catalog commands to the main process, which writes them."""

    def __init__(self, main: FramedConnection) -> None:
        self._main = main

    def submit(self, partition: PartitionId, command: Command) -> asyncio.Future[CommandResult]:
        """Send a command to the main process. Raises `SlowDown` if that process is overloaded, and `Unavailable` if it exited."""
        return self._main.submit(SUBMIT, _Proposal(partition, command))


class RemoteStore:
    """A worker's backend for `SqlCatalog`: reads the catalog file directly, and sends writes to the main process."""

    def __init__(self, path: Path, main: FramedConnection) -> None:
        self.writer = RemoteWriter(main)
        self.reader = SharedReader(path)

    def close(self) -> None:
        self.reader.close()


def register_writer(
    router: Router, submit: Callable[[PartitionId, Command], asyncio.Future[CommandResult]]
) -> None:
    """Register the main process's handler for commands from workers."""
    router.register_deferred(SUBMIT, lambda request: submit(request.partition, request.command))


def register_replica_writer(router: Router, host: ReplicaHost) -> None:
    """Register the main process's RPC handler that forwards a worker's catalog command to the leader of its partition.

    If the leader changes, the worker process retries the command; the handler does not.
    """
    register_writer(
        router, lambda partition, command: host.at(partition).submit(partition, command)
    )
