"""Seed surveys: resolves the entries of `--join`, and asks the node at each address what it knows about the cluster.

A new node learns the members or the founders this way. A member uses surveys only to find nodes whose recorded address is out
of date. Surveys dial anonymously, so they do not replace the node's own RPC connections.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final, NamedTuple

from objstore.cluster.peers.dial import Dialed, dial
from objstore.cluster.peers.handshake import Handshake, objection
from objstore.cluster.peers.local_node import HandshakeRejected
from objstore.cluster.peers.peer import explain
from objstore.cluster.peers.peers import DISCOVER, Peers
from objstore.cluster.peers.roster import DiscoveryReport, DiscoveryRound
from objstore.config.addresses import Address, parse_address
from objstore.model.errors import ObjstoreError, Unavailable
from objstore.node_management.joining.bootstrap import KNOWN
from objstore.runtime.tasks import until_tick

__all__ = ["Seeds"]

_INTERVAL_S: Final = 2.0
_TIMEOUT_S: Final = 3.0


class _Response(NamedTuple):
    handshake: Handshake
    report: DiscoveryReport


class Seeds:
    """Surveys the seeds of a node and applies the results to its peers."""

    def __init__(self, peers: Peers) -> None:
        self.refusals: Sequence[str] = ()
        """Why seeds rejected this node in the last survey, if no seed accepted it."""
        self.copies: Sequence[str] = ()
        """The objections to running nodes that have this node's ID."""
        self._peers = peers
        self._caller = replace(peers.local, about=Handshake(version=peers.local.about.version))
        self._responses: Mapping[str, _Response] = {}
        """By endpoint."""

    async def follow(self) -> None:
        """Survey whenever the cluster is unknown or a member is unreachable. Runs until cancelled."""
        peers = self._peers
        while True:
            await asyncio.sleep(until_tick(_INTERVAL_S))
            if peers.roster.records and all(peer.is_connected for peer in peers.others):
                peers.surveyed = {}
            else:
                await self.survey()

    async def survey(self) -> str:
        """Call the seeds once. Return what this node still waits for, or an empty string."""
        peers, own = self._peers, self._peers.local.about
        failures: dict[str, str] = {}
        refusals: list[str] = []
        found = await asyncio.gather(
            *(self._survey_seed(seed, failures, refusals) for seed in self._targets())
        )
        self._responses = {key: each for responses in found for key, each in responses.items()}
        handshakes = [response.handshake for response in self._responses.values()]
        others = [each for each in handshakes if not self._is_self(each)]
        self.copies = [objection(own, each) for each in others if each.node_id == own.node_id]
        self.refusals = () if others else refusals
        reports = {
            response.handshake.address: response.report
            for response in self._responses.values()
            if self._is_self(response.handshake) or not objection(own, response.handshake)
        }
        waiting = peers.roster.learn(
            DiscoveryRound(reports, dict(sorted(failures.items()))),
            is_isolated=not any(peer.is_connected for peer in peers.others),
        )
        peers.surveyed = {each.node_id: each.address for each in others}
        peers.refresh()
        return waiting

    def _targets(self) -> Sequence[str]:
        """Return the seeds, this node's former address (a copy of it may run there), and the members that call a new node."""
        roster = self._peers.roster
        targets = [*roster.seeds]
        targets += [record.address for record in roster.records if record.node_id == roster.node_id]
        if not roster.records:
            targets += [caller.address for caller in self._peers.callers() if caller.cluster]
        return [target for target in dict.fromkeys(targets) if target not in {"", roster.address}]

    async def _survey_seed(
        self, seed: str, failures: dict[str, str], refusals: list[str]
    ) -> Mapping[str, _Response]:
        try:
            endpoints = await _resolve(parse_address(seed))
        except OSError as error:
            failures[seed] = explain(error)
            return {}
        responses: dict[str, _Response] = {}
        errors: dict[str, str] = {}

        async def call(endpoint: str) -> None:
            try:
                responses[endpoint] = self._cached(endpoint) or await self._call(endpoint)
            except HandshakeRejected as refusal:
                errors[endpoint] = "it rejects this node"
                refusals.append(str(refusal))
            except (OSError, ObjstoreError) as error:
                errors[endpoint] = explain(error)

        await asyncio.gather(*map(call, endpoints))
        # A dual-stack name also has addresses of the IP version on which the nodes do not listen.
        families = {endpoints[endpoint] for endpoint in responses or errors}
        failures.update({key: cause for key, cause in errors.items() if endpoints[key] in families})
        return responses

    def _cached(self, endpoint: str) -> _Response | None:
        """Return the last response of a member that is connected anyway, so that a survey dials only the missing ones."""
        response = self._responses.get(endpoint)
        if response is None or not self._peers.roster.records:
            return None
        handshake = response.handshake
        is_connected = any(
            peer.is_connected
            and (peer.node_id, peer.address) == (handshake.node_id, handshake.address)
            for peer in self._peers.others
        )
        return response if is_connected or self._is_self(handshake) else None

    def _is_self(self, handshake: Handshake) -> bool:
        own = self._peers.local.about
        return (handshake.node_id, handshake.session) == (own.node_id, own.session)

    async def _call(self, endpoint: str) -> _Response:
        async with asyncio.timeout(_TIMEOUT_S), dial(endpoint, self._caller) as dialed:
            return _Response(dialed.handshake, await _report_of(dialed))


async def _report_of(dialed: Dialed) -> DiscoveryReport:
    try:
        return await DISCOVER.call(dialed.connection, None)
    except Unavailable as error:
        if "method" not in error.detail:
            raise
    # An older node. Its `--join` lists all nodes.
    with suppress(Unavailable):
        if await KNOWN.call(dialed.connection, None):
            return DiscoveryReport(members=dialed.handshake.nodes)
    return DiscoveryReport(founders=dialed.handshake.nodes)


async def _resolve(seed: Address) -> Mapping[str, int]:
    """Return the address family of each endpoint of a seed. Raises `OSError`."""
    async with asyncio.timeout(_TIMEOUT_S):
        found = await asyncio.get_running_loop().getaddrinfo(*seed, type=socket.SOCK_STREAM)
    return {str(Address(str(where[0]), seed.port)): family for family, _, _, _, where in found}
