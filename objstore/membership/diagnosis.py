"""Cluster diagnosis: collects the problems of every node, and finds settings that differ between nodes."""

from __future__ import annotations

import hmac
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from typing import Final

import msgspec

from objstore.cluster.peers.peers import Peers
from objstore.config.root_keys import RootKeys
from objstore.config.settings import S3Settings
from objstore.observability.health import Readiness
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import Method

__all__ = ["PROBLEMS", "Diagnosis", "NodeCondition", "Problem", "problems_in", "shared_settings"]


class Problem(msgspec.Struct, frozen=True, kw_only=True):
    """Something that an operator should fix."""

    name: str
    text: str
    """The cause and the remedy."""
    nodes: tuple[str, ...] = ()
    """The addresses of the nodes that report it. Empty for a problem of the whole cluster."""
    is_blocking: bool = False
    """These nodes are not ready because of it."""


class NodeCondition(msgspec.Struct, frozen=True, kw_only=True):
    """What one node reports about itself."""

    failed_checks: dict[str, str] = {}
    notices: dict[str, str] = {}
    settings: dict[str, str] = {}
    """The settings that must be equal on all nodes. Empty early in the start."""


PROBLEMS: Final = Method[None, list[Problem]]("cluster.problems", 10.0)
_CONDITION: Final = Method[None, NodeCondition]("node.condition", 3.0)

_SHOWN_ELSEWHERE: Final = frozenset({"nodes"})
"""Notices that the table of nodes already covers."""
_SECRET: Final = "root_secret_key"  # noqa: S105 - the name of a setting
_EFFECTS: Final = {
    "root_access_key": "each node rejects the root key of the other",
    _SECRET: "each node rejects the root secret of the other",
    "default_storage_class": "the redundancy of an object depends on the node that receives it",
    "region": "the region of a new bucket depends on the node that creates it",
}


def shared_settings(s3: S3Settings, root_keys: RootKeys) -> dict[str, str]:
    """Return the settings that must be equal on all nodes. The root secret is replaced by a keyed digest."""
    key, secret = root_keys.store_key.reveal(), root_keys.secret_key.reveal()
    return {
        "root_access_key": root_keys.access_key,
        _SECRET: hmac.new(key.encode(), b"root secret\0" + secret.encode(), "sha256").hexdigest(),
        "default_storage_class": s3.default_storage_class,
        "region": s3.region,
    }


def problems_in(conditions: Mapping[str, NodeCondition]) -> list[Problem]:
    """Combine the reports of nodes, given by address. A problem that several nodes report is listed once. Pure."""
    reporters: dict[tuple[bool, str, str], list[str]] = {}
    for address, condition in conditions.items():
        for is_blocking, found in ((True, _failed(condition)), (False, condition.notices)):
            for name, text in found.items():
                if is_blocking or name not in _SHOWN_ELSEWHERE:
                    reporters.setdefault((is_blocking, name, text), []).append(address)
    problems = [
        Problem(name=name, text=text, nodes=tuple(nodes), is_blocking=is_blocking)
        for (is_blocking, name, text), nodes in reporters.items()
    ]
    problems.sort(key=lambda problem: not problem.is_blocking)
    return [*problems, *_differences(conditions)]


def _failed(condition: NodeCondition) -> dict[str, str]:
    """Return the failed checks, with the startup step as part of the state."""
    failed = dict(condition.failed_checks)
    if step := failed.pop("step", ""):
        failed["state"] += f": {step}"
    return failed


def _differences(conditions: Mapping[str, NodeCondition]) -> Iterator[Problem]:
    for name, effect in _EFFECTS.items():
        groups: dict[str, list[str]] = {}
        for address, condition in sorted(conditions.items()):
            if name in condition.settings:
                groups.setdefault(condition.settings[name], []).append(address)
        if len(groups) < 2:
            continue
        values = "; ".join(
            f"{f'secret {number}' if name == _SECRET else value} on {', '.join(nodes)}"
            for number, (value, nodes) in enumerate(groups.items(), 1)
        )
        text = f"{name} differs ({values}), so {effect}. Set the same value on all nodes, and restart those that change."
        yield Problem(name=name, text=text)


class Diagnosis:
    """Serves the diagnosis from the moment a node listens, so that it also explains a start that does not finish."""

    def __init__(self, readiness: Readiness) -> None:
        self.settings: dict[str, str] = {}
        self.cluster_checks: list[Callable[[], Awaitable[Sequence[Problem]]]] = []
        """Find the problems that belong to no single node."""
        self._readiness = readiness
        self._address = ""
        self._others: Sequence[RemoteNode] = ()

    def serve(self, peers: Peers) -> None:
        self._address, self._others = peers.address, peers.others
        peers.router.register(_CONDITION, self._condition)
        peers.router.register(PROBLEMS, self.problems)

    async def problems(self, _request: None = None) -> list[Problem]:
        """Return the problems of the cluster and of all nodes that respond."""
        found = problems_in(await self._conditions())
        for check in self.cluster_checks:
            found += await check()
        return found

    async def differing_settings(self) -> list[Problem]:
        return list(_differences(await self._conditions()))

    async def _conditions(self) -> dict[str, NodeCondition]:
        responses = (await _CONDITION.broadcast(self._others, None)).responses
        remote = {peer.address: condition for peer, condition in responses.items()}
        return {self._address: await self._condition(None)} | remote

    async def _condition(self, _request: None) -> NodeCondition:
        return NodeCondition(
            failed_checks=self._readiness.problems(),
            notices=self._readiness.notices(),
            settings=self.settings,
        )
