"""The quorum read check: before a leader serves a read, it confirms with a majority that no later leader exists.

A read is linearizable if no later leader acknowledged a write before the read began. A later leader serves only after a majority
has voted for it in its epoch; such a vote is called a *promise*. So it is enough that, after the read began, a majority of the
voters report that their latest promise is still to this leader. The writes that this leader acknowledged are already in its file.

Each node responds from memory, without disk I/O: `ReplicaLog` updates its table of promises before it sends a promise. Concurrent
reads share a request. On a saturated link a response can take more than a second, so the check also queries other voters, and
still counts the late response.

Rejected alternatives: the consensus log's own leadership check for reads, which passes through the writer threads of the leader
and the followers and would wait for their commits; and a lease, which depends on clocks.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping
from time import monotonic
from typing import Final, TypeAlias

import msgspec

from objstore.consensus import Epoch, ReplicaId
from objstore.consensus.quorum import has_majority
from objstore.metadata.cluster_catalog.background_calls import BackgroundCalls
from objstore.metadata.cluster_catalog.partition_map import RemoteNodeOf
from objstore.model.errors import ObjstoreError
from objstore.model.names import PartitionId
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router
from objstore.runtime import timeouts

__all__ = ["CONFIRM", "Claim", "Promises", "QuorumReadCheck", "confirms", "is_quorum_confirmed"]

LATE_S: Final = 1.0
"""How long a node stays the last choice for confirming a leader, counted from its slow or failed response."""
CALLS_MAX: Final = 2
"""The maximum number of leader confirmation RPCs in flight to one node. Further requests wait and share the next RPC."""

Promises: TypeAlias = Mapping[PartitionId, tuple[Epoch, ReplicaId]]


class Claim(msgspec.Struct, frozen=True, array_like=True):
    """A claim that a replica leads a partition in an epoch. A majority of voters must confirm it before that leader reads."""

    partition: PartitionId
    epoch: Epoch
    leader: ReplicaId


_Request: TypeAlias = tuple[ReplicaId, Claim]

CONFIRM: Final = Method[list[_Request], bytes]("replicas.confirm", 5.0)
"""The RPC that asks replicas whether they still follow given leaders. It returns one byte per query: 1 for yes, 0 for no."""


def confirms(promises: Promises, claim: Claim) -> bool:
    """Return whether a replica's latest vote in a partition is for the leader and epoch in `claim`.

    `promises` has that replica's latest vote in each partition.
    """
    return promises.get(claim.partition) == (claim.epoch, claim.leader)


def is_quorum_confirmed(voters: Collection[ReplicaId], confirming: Collection[ReplicaId]) -> bool:
    """Return whether the replicas that confirmed a leader are a majority of the voters.

    For a linearizable read, `confirming` must contain only replicas that confirmed the leader after the read began.
    """
    return has_majority(voters, confirming)


class QuorumReadCheck:
    """Confirms with a quorum that a local leader still leads, and responds to the same checks from other nodes.

    Use it from one event loop.
    """

    def __init__(
        self, remote_node_of: RemoteNodeOf, promises_of: Callable[[ReplicaId], Promises | None]
    ) -> None:
        """`promises_of` returns a local replica's latest vote (epoch, leader) in each partition, or None for a remote replica."""
        self._remote_node_of = remote_node_of
        self._promises_of = promises_of
        self._batchers: dict[int, _Batcher] = {}

    def register(self, router: Router) -> None:
        router.register(CONFIRM, self._confirm)

    async def close(self) -> None:
        for batcher in list(self._batchers.values()):
            await batcher.in_flight.close()

    async def check_leadership(
        self,
        claim: Claim,
        voters: Collection[ReplicaId],
        is_assigned: Callable[[], bool] = lambda: True,
    ) -> bool:
        """Ask a partition's voters whether they still follow the local leader in `claim`, and return whether a majority does.

        Only confirmations that are made after this call count. The wait for slow voters ends early if `is_assigned` returns
        False, which means that this node no longer serves the partition.
        """
        confirming: list[ReplicaId] = []
        others: list[tuple[_Batcher, ReplicaId]] = []
        for voter in voters:
            promises = self._promises_of(voter)
            if promises is None:
                batcher = self._batcher(voter)
                if batcher is not None:
                    others.append((batcher, voter))
            elif confirms(promises, claim):
                confirming.append(voter)
        others.sort(key=_is_late)
        late: dict[asyncio.Future[bool], ReplicaId] = {}
        while not is_quorum_confirmed(voters, confirming):
            if not others:
                return await _wait_for_late_responses(voters, confirming, late, is_assigned)
            missing = len(voters) // 2 + 1 - len(confirming)
            queried, others = others[:missing], others[missing:]
            responses = [batcher.enqueue(claim, voter) for batcher, voter in queried]
            for (_, voter), response in zip(queried, responses, strict=True):
                if await asyncio.shield(response.prompt):
                    confirming.append(voter)
                else:
                    late[response.final] = voter
        return True

    def _batcher(self, voter: ReplicaId) -> _Batcher | None:
        node = self._remote_node_of(voter)
        if node is None or not node.is_connected:
            return None
        batcher = self._batchers.get(id(node))
        if batcher is None:
            batcher = self._batchers[id(node)] = _Batcher(node)
        return batcher

    async def _confirm(self, requests: list[_Request]) -> bytes:
        return bytes(
            (promises := self._promises_of(voter)) is not None and confirms(promises, claim)
            for voter, claim in requests
        )


class _Response:
    """A remote replica's pending response to a request to confirm a leader."""

    __slots__ = ("final", "prompt")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.prompt: asyncio.Future[bool] = loop.create_future()
        """Resolves to whether the replica confirmed the leader, or to False as soon as the response is overdue.

        An overdue response is still delivered through the future `final`.
        """
        self.final: asyncio.Future[bool] = loop.create_future()

    def mark_late(self) -> None:
        """Mark this replica's response as overdue. The waiting reads then ask other voters to confirm the leader."""
        if not self.prompt.done():
            self.prompt.set_result(False)

    def resolve(self, *, is_confirmed: bool) -> None:
        self.final.set_result(is_confirmed)
        if not self.prompt.done():
            self.prompt.set_result(is_confirmed)


class _Batcher:
    """Batches the leader confirmation requests to one node into shared RPCs."""

    def __init__(self, node: RemoteNode) -> None:
        self.late_until = 0.0
        self._node = node
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[_Request, _Response] = {}
        self._is_scheduled = False
        self.in_flight = BackgroundCalls()

    def enqueue(self, claim: Claim, voter: ReplicaId) -> _Response:
        """Queue a leader confirmation request for the next RPC to the node. A failed RPC counts as not confirmed."""
        request = voter, claim
        response = self._waiting.get(request)
        if response is None:
            response = self._waiting[request] = _Response(self._loop)
            self._schedule()
            if self._is_backlogged():
                response.mark_late()
        return response

    def _is_backlogged(self) -> bool:
        return len(self.in_flight) >= CALLS_MAX and monotonic() < self.late_until

    def _note_late(self, responses: Collection[_Response]) -> None:
        self.late_until = monotonic() + LATE_S
        for response in (*responses, *self._waiting.values()):
            response.mark_late()

    def _schedule(self) -> None:
        if self._waiting and not self._is_scheduled and len(self.in_flight) < CALLS_MAX:
            self._is_scheduled = True
            self._loop.call_soon(self._send)

    def _send(self) -> None:
        self._is_scheduled = False
        requests, self._waiting = self._waiting, {}
        self.in_flight.start(self._call(requests)).add_done_callback(self._end)

    def _end(self, _task: asyncio.Task[None]) -> None:
        self._schedule()

    async def _call(self, requests: Mapping[_Request, _Response]) -> None:
        confirmed = b""
        timer = self._loop.call_later(timeouts.current.hedge_s, self._note_late, requests.values())
        try:
            confirmed = await CONFIRM.call(self._node, list(requests))
        except ObjstoreError:
            self._note_late(())
        finally:
            timer.cancel()
            if len(confirmed) != len(requests):  # A missing or malformed response confirms nothing.
                confirmed = bytes(len(requests))
            for response, is_confirmed in zip(requests.values(), confirmed, strict=True):
                response.resolve(is_confirmed=bool(is_confirmed))


async def _wait_for_late_responses(
    voters: Collection[ReplicaId],
    confirming: list[ReplicaId],
    late: Mapping[asyncio.Future[bool], ReplicaId],
    is_assigned: Callable[[], bool],
) -> bool:
    """Wait for the voters that were slow to respond, and return whether a majority has then confirmed the leader."""
    waiting: Collection[asyncio.Future[bool]] = late.keys()
    while waiting and is_assigned():
        done, waiting = await asyncio.wait(
            waiting, timeout=timeouts.current.hedge_s, return_when=asyncio.FIRST_COMPLETED
        )
        confirming += [late[response] for response in done if response.result()]
        if is_quorum_confirmed(voters, confirming):
            return True
    return False


def _is_late(other: tuple[_Batcher, ReplicaId]) -> bool:
    return other[0].late_until > monotonic()
