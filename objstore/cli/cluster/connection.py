"""The connection from a `cluster` command to a node."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Final, TypeVar

from objstore import __version__
from objstore.cli.errors import NodeUnavailable, UnknownOutcome
from objstore.cluster.peers.credentials import credentials_of
from objstore.cluster.peers.dial import dial
from objstore.cluster.peers.handshake import Handshake
from objstore.cluster.peers.local_node import HandshakeRejected, LocalNode
from objstore.config.cluster_secret import read_secret_file
from objstore.config.nodes import own_node
from objstore.config.settings import ClusterSettings
from objstore.config.sources import load_settings
from objstore.model.errors import InvalidArgument, ObjstoreError
from objstore.model.startup import StartupError
from objstore.operating_system.clock import SystemClock
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.rpc.router import is_unknown_method

__all__ = ["Given", "call_node", "dial_node", "node_settings"]

T = TypeVar("T")
Request = TypeVar("Request")

_OTHER_NODE: Final = "connect to another node with --peer-address"

Given = Mapping[str, str | None]
"""Settings from the command line, by name."""


def node_settings(given: Given, environ: Mapping[str, str], config: Path | None) -> ClusterSettings:
    """Load only the peer address and the secret file. Raises `StartupError`."""
    wanted = ("peer_address", "cluster_secret_file")
    flags = {name: text for name, text in given.items() if text}
    return load_settings(flags=flags, environ=environ, config_file=config, only=wanted).cluster


def call_node(
    given: Given,
    environ: Mapping[str, str],
    config: Path | None,
    method: Method[Request, T],
    request: Request,
) -> T:
    """Call an RPC on the node named by the command-line options (`given`), environment or config file. Raises `StartupError`."""
    return dial_node(given, environ, config, lambda node: method.call(node, request))


def dial_node(
    given: Given,
    environ: Mapping[str, str],
    config: Path | None,
    session: Callable[[Client], Awaitable[T]],
) -> T:
    """Connect to a node, run `session` on the connection, and return its result. Raises `StartupError`.

    The node's address and the secret file come from the command-line options (`given`), the environment or the config file.
    """
    cluster = node_settings(given, environ, config)
    if not cluster.peer_address or cluster.cluster_secret_file is None:
        raise StartupError(
            "no node is configured: both peer_address and cluster_secret_file are required",
            next_step="pass the server's settings file with --config, or use --peer-address and --cluster-secret-file. "
            "`cluster status --url URL` needs neither",
        )
    try:
        return asyncio.run(_run_session(cluster, cluster.cluster_secret_file, session))
    except (OSError, ValueError, ObjstoreError, HandshakeRejected) as error:
        raise NodeUnavailable(
            f"{cluster.peer_address} does not respond: {str(error) or 'the connection timed out'}",
            next_step=_OTHER_NODE + ", or start this one",
        ) from error


async def _run_session(
    cluster: ClusterSettings,
    secret_file: Path,
    session: Callable[[Client], Awaitable[T]],
) -> T:
    credentials = [credentials_of(secret) for secret in read_secret_file(secret_file)]
    local = LocalNode(credentials, Handshake(version=__version__), SystemClock())
    async with dial(own_node(cluster), local) as dialed:
        try:
            return await session(dialed.connection)
        except (OSError, ObjstoreError) as error:
            raise _failure(cluster.peer_address, error) from error


def _failure(address: str, error: OSError | ObjstoreError) -> StartupError:
    """Convert an RPC error into a CLI error that tells the operator whether the command may have taken effect.

    After `InvalidArgument` the command had no effect, because RPC handlers raise that error only before they change anything.
    """
    if isinstance(error, InvalidArgument):
        return StartupError(str(error), next_step="`objstore-node cluster status` lists all nodes")
    if isinstance(error, ObjstoreError) and is_unknown_method(error):
        return NodeUnavailable(
            f"{address} is still starting, or runs a version without this command",
            next_step=f"`objstore-node cluster status` shows what it waits for; or {_OTHER_NODE}",
        )
    return UnknownOutcome(
        f"{address}: {str(error) or 'the request timed out'}", next_step=_OTHER_NODE
    )
