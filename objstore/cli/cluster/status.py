"""Requests and output of `objstore-node cluster status`."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from objstore import __version__
from objstore.clock import SystemClock
from objstore.cluster.feature_level import FEATURE_LEVEL, LevelStatus
from objstore.cluster.peers.credentials import credentials_of
from objstore.cluster.peers.dial import dial
from objstore.cluster.peers.handshake import CLOCK_ALARM_MS, Handshake
from objstore.cluster.peers.local_node import LocalNode, NodeRefused
from objstore.cluster.peers.peer import NodeView
from objstore.cluster.peers.peers import VIEWS
from objstore.config.cluster_secret import read_secret_file
from objstore.config.nodes import own_node
from objstore.config.settings import ClusterSettings
from objstore.config.sources import load_settings
from objstore.membership.redundancy import SAFETY, Redundancy
from objstore.model.errors import InvalidArgument, ObjstoreError
from objstore.model.startup import StartupError
from objstore.rpc.client import Client
from objstore.rpc.method import Method
from objstore.service.policy_warnings import POLICY_WARNINGS, PolicyWarning

__all__ = [
    "Given",
    "ask_for_level",
    "ask_for_nodes",
    "ask_for_policy_warnings",
    "ask_for_safety",
    "call_node",
    "dial_node",
    "json_of",
    "level_lines",
    "lines_of",
]

T = TypeVar("T")
Request = TypeVar("Request")

_HEAD: Final = ("STATE", "ADDRESS", "ZONE", "VERSION", "CLOCK", "NODE")


Given = Mapping[str, str | None]
"""Settings from the command line, by name."""


def ask_for_nodes(given: Given, environ: Mapping[str, str], config: Path | None) -> list[NodeView]:
    """Return what the node with these settings knows. Raises `StartupError`."""
    return call_node(given, environ, config, VIEWS, None)


def ask_for_safety(
    given: Given, environ: Mapping[str, str], config: Path | None
) -> Redundancy | None:
    """Return what the store survives; None where the catalogue is on one machine, and that is told by every start."""
    try:
        return call_node(given, environ, config, SAFETY, None)
    except StartupError:
        return None


def ask_for_policy_warnings(
    given: Given, environ: Mapping[str, str], config: Path | None
) -> list[PolicyWarning]:
    """Return warnings about stored policies. An older node, or one that is still starting, reports none."""
    try:
        return call_node(given, environ, config, POLICY_WARNINGS, None)
    except StartupError:
        return []


def ask_for_level(
    given: Given, environ: Mapping[str, str], config: Path | None
) -> LevelStatus | None:
    """Return the cluster feature level. An older node, or one that is still starting, reports none."""
    try:
        return call_node(given, environ, config, FEATURE_LEVEL, None)
    except StartupError:
        return None


def call_node(
    given: Given,
    environ: Mapping[str, str],
    config: Path | None,
    method: Method[Request, T],
    request: Request,
) -> T:
    """Call a method on the node with these settings. Raises `StartupError`."""
    return dial_node(given, environ, config, lambda node: method.call(node, request))


def dial_node(
    given: Given,
    environ: Mapping[str, str],
    config: Path | None,
    session: Callable[[Client], Awaitable[T]],
) -> T:
    """Connect to the node with these settings, and return the result of `session`. Raises `StartupError`."""
    wanted = ("peer_address", "cluster_secret_file")
    flags = {name: text for name, text in given.items() if text}
    settings = load_settings(flags=flags, environ=environ, config_file=config, only=wanted)
    cluster = settings.cluster
    if not cluster.peer_address or cluster.cluster_secret_file is None:
        raise StartupError(
            "the settings name no node: it needs peer_address and cluster_secret_file",
            next_step="name the settings of the server with --config, or give both as options",
        )
    try:
        return asyncio.run(_run_session(cluster, cluster.cluster_secret_file, session))
    except InvalidArgument as error:
        raise StartupError(
            str(error), next_step="`objstore-node cluster status` names all nodes"
        ) from error
    except (OSError, ValueError, ObjstoreError, NodeRefused) as error:
        raise StartupError(
            f"{cluster.peer_address} does not answer: {str(error) or 'it takes too long'}",
            next_step="ask another node with --peer-address, or start this one",
        ) from error


async def _run_session(
    cluster: ClusterSettings,
    secret_file: Path,
    session: Callable[[Client], Awaitable[T]],
) -> T:
    credentials = [credentials_of(secret) for secret in read_secret_file(secret_file)]
    local = LocalNode(credentials, Handshake(version=__version__), SystemClock())
    async with dial(own_node(cluster), local) as dialed:
        return await session(dialed.connection)


def json_of(
    views: Sequence[NodeView],
    safety: Redundancy | None = None,
    warnings: Sequence[PolicyWarning] = (),
    level: LevelStatus | None = None,
) -> str:
    """Return one document."""
    told = {"nodes": views, "safety": safety, "policy_warnings": warnings, "feature_level": level}
    return msgspec.json.format(msgspec.json.encode(told), indent=2).decode()


def lines_of(views: Sequence[NodeView]) -> Iterator[str]:
    """Yield a table, and below each node what somebody should do about it."""
    rows = [_HEAD, *(_row(view) for view in views)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    for number, row in enumerate(rows):
        cells = zip(row, widths, strict=True)
        yield "  ".join(cell.ljust(width) for cell, width in cells).rstrip()
        if number and (problem := views[number - 1].problem):
            yield f"  {problem}"


def level_lines(status: LevelStatus | None, views: Sequence[NodeView]) -> Iterator[str]:
    """Yield the cluster feature level, and the nodes that need an upgrade."""
    if status is None:
        return
    blocking = [node.address or node.node_id for node in status.outdated if not node.is_removed]
    line = f"Feature level {status.level}"
    if blocking:
        line += f"; level {status.supported} needs an upgrade of {', '.join(blocking)}"
    elif status.level < status.supported:
        line += f"; rises to {status.supported} when a client first uses a feature that needs it"
    yield line
    online = {view.node_id for view in views if view.state == "alive"}
    for node in status.outdated:
        if node.is_removed and node.node_id in online:
            yield f"  {node.address} was removed but still runs an older version: stop or upgrade it"


def _row(view: NodeView) -> tuple[str, ...]:
    ahead_ms = view.clock_ahead_ms
    clock = f"{ahead_ms / 1000:+.1f} s" if abs(ahead_ms) >= CLOCK_ALARM_MS else "ok"
    if not view.node_id:
        clock = "-"
    return (
        view.state,
        view.address,
        view.zone or "-",
        view.version or "-",
        clock,
        view.node_id or "-",
    )
