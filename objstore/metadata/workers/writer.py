"""The catalog writer of a worker process: sends commands to the main process.

A command joins the main process's group commit and returns after COMMIT, so every process sees it from then on. A lost connection
raises `Unavailable`: the outcome is unknown.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine
from pathlib import Path
from typing import Final

import msgspec

from objstore.metadata.sqlite.reader import CatalogReader
from objstore.metadata.state_machine.commands import AnyCommand, Command, CommandResult
from objstore.model.names import PartitionId
from objstore.rpc.client import Client
from objstore.rpc.method import Codec, Method
from objstore.rpc.router import Router

__all__ = ["RemoteStore", "RemoteWriter", "register_writer"]


class _Proposal(msgspec.Struct, frozen=True, array_like=True):
    partition: PartitionId
    command: Command


class _ReceivedProposal(_Proposal, frozen=True):
    """The decoder needs the union of all commands instead of their base class."""

    command: AnyCommand


_PROPOSAL: Final = Codec[_Proposal](
    msgspec.msgpack.Encoder().encode, msgspec.msgpack.Decoder(_ReceivedProposal).decode
)

SUBMIT: Final = Method[_Proposal, CommandResult]("catalog.submit", 60.0, request=_PROPOSAL)


class RemoteWriter:
    """Submits commands to the main process."""

    def __init__(self, main: Client) -> None:
        self._main = main

    def submit(
        self, partition: PartitionId, command: Command
    ) -> Coroutine[None, None, CommandResult]:
        """Return the result once it is durable. Raises the command's error, or `Unavailable`."""
        return SUBMIT.call(self._main, _Proposal(partition, command))


class RemoteStore:
    """A store for `SqlCatalog` with a local reader and a remote writer."""

    def __init__(self, path: Path, main: Client) -> None:
        self.writer = RemoteWriter(main)
        self.reader = CatalogReader(path)

    def close(self) -> None:
        """Close the reader."""
        self.reader.close()


def register_writer(
    router: Router, submit: Callable[[PartitionId, Command], Awaitable[CommandResult]]
) -> None:
    """Serve `RemoteWriter` with the writer of the single file, or with the replicated catalog."""
    router.register(SUBMIT, lambda request: submit(request.partition, request.command))
