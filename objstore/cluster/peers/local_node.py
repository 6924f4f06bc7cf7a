"""The local node's side of peer handshakes: its TLS credentials, the identity that it sends, and its checks of peers."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import count

import msgspec

from objstore.cluster.peers.credentials import Credentials
from objstore.cluster.peers.handshake import ClockReading, Handshake, objection
from objstore.model.instant import Clock

__all__ = ["DIFFERENT_SECRETS", "HandshakeRejected", "LocalNode", "Route"]

DIFFERENT_SECRETS = "have different cluster secrets"
"""Part of the error message for two nodes that share no cluster secret. Callers search for it to recognize that error."""

Route = Callable[[str], str]
"""A function that maps a node's peer address to the address to dial. The two differ only if a proxy is in between."""


class HandshakeRejected(Exception):
    """A peer handshake was rejected, and an operator must fix the cause that the message names."""

    def __init__(self, reason: str, *, is_copy: bool = False, is_expelled: bool = False) -> None:
        """Create the error, with `reason` as its message.

        `is_copy` means that one of the two nodes runs on a clone of the other's drives. `is_expelled` means that the `cluster
        recover` command has declared this node permanently lost.
        """
        super().__init__(reason)
        self.is_copy = is_copy
        self.is_expelled = is_expelled


@dataclass(slots=True)
class LocalNode:
    """This node's TLS credentials and identity, used to build its own handshakes and to validate those of its peers.

    `about` is the template for this node's handshakes. It is replaced once the cluster ID is known.
    """

    credentials: Sequence[Credentials]
    about: Handshake
    clock: Clock
    route: Route = lambda address: address

    numbers: Iterator[int] = field(default_factory=lambda: count(1))
    expelled: set[str] = field(default_factory=set)
    """The IDs of the nodes that the `cluster recover` command declared permanently lost. Their connections are rejected."""

    def respond_to(self, remote: Handshake) -> Handshake:
        """Return this node's response to a dialing node's handshake. If that node is rejected, the response gives the reason."""
        response = self.handshake(self._objection(remote))
        return msgspec.structs.replace(response, expels=remote.node_id in self.expelled)

    def _objection(self, remote: Handshake) -> str:
        if remote.node_id in self.expelled:
            return f"`cluster recover` declared {remote.name} lost: move its directories aside to let it join again"
        return objection(self.about, remote)

    def handshake(self, objection: str = "") -> Handshake:
        """Return this node's handshake for a new connection. `objection` is the reason for rejecting the peer, if any."""
        return msgspec.structs.replace(
            self.about,
            clock=self.clock.now(),
            connection=next(self.numbers),
            objection=objection,
        )

    def endpoint(self, address: str) -> tuple[str, int]:
        """Return the host and port to dial for a peer address."""
        host, _, port = self.route(address).rpartition(":")
        return host.strip("[]"), int(port)

    def validate_response(self, remote: Handshake, reading: ClockReading) -> None:
        """Validate a peer's handshake response. Raises `HandshakeRejected` if the peer or this node rejects the connection."""
        reason = remote.objection or self._objection(remote)
        if reason := reason or reading.objection(self.about, remote):
            is_copy = self.about.node_id == remote.node_id != ""
            is_copy = is_copy and self.about.session != remote.session
            raise HandshakeRejected(reason, is_copy=is_copy, is_expelled=remote.expels)

    def secret_mismatch(self, address: str) -> HandshakeRejected:
        """Return the error for a node that shares no cluster secret with this one."""
        return HandshakeRejected(
            f"{address} and {self.about.name} have different cluster secrets: copy "
            "the cluster_secret_file from one to the other"
        )
