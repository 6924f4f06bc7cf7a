"""The quorum read check: before a leader serves a read, it confirms with a majority that no later leader exists.

A read is right when no later leader can have acknowledged anything before it began. A later one serves only after a majority has
promised it its epoch, so a majority that says, after the read began, that its last promise is still the one to this leader is a
proof. What this leader itself acknowledged is in its file by then.

Each node answers from memory, in the table that `ReplicaLog` raises before a promise leaves, and so nobody waits for a disk. All
reads of a moment share a request. On a line that is full an answer waits for a second and more: others are asked
meanwhile, and it counts all the same. Rejected: the read round of the log, which passes through writers on both sides and would
wait for their commits; a lease, which rests on clocks.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping
from time import monotonic
from typing import Final, TypeAlias

import msgspec

from objstore.consensus import Epoch, ReplicaId
from objstore.consensus.quorum import has_majority
from objstore.metadata.nodes.background_calls import BackgroundCalls
from objstore.metadata.nodes.partition_map import HomeOf
from objstore.model.errors import ObjstoreError
from objstore.model.names import PartitionId
from objstore.rpc.client import RemoteNode
from objstore.rpc.method import Method
from objstore.rpc.router import Router

__all__ = ["CONFIRM", "Claim", "Promises", "QuorumReadCheck", "is_proven", "obeys"]

HEDGE_S: Final = 0.3
"""After so long others are asked, too."""
LATE_S: Final = 1.0
"""How long somebody who did not answer is asked last."""
CALLS_MAX: Final = 2
"""To one node at a time: what comes meanwhile shares the next one."""

Promises: TypeAlias = Mapping[PartitionId, tuple[Epoch, ReplicaId]]


class Claim(msgspec.Struct, frozen=True, array_like=True):
    """A replica says that it leads a partition."""

    partition: PartitionId
    epoch: Epoch
    leader: ReplicaId


_Request: TypeAlias = tuple[ReplicaId, Claim]

CONFIRM: Final = Method[list[_Request], bytes]("replicas.confirm", 5.0)
"""Returns one byte per claim: 1 if the named replica confirms it."""


def obeys(promises: Promises, claim: Claim) -> bool:
    """Tell whether the last promise for a partition is the one to whoever claims to lead it."""
    return promises.get(claim.partition) == (claim.epoch, claim.leader)


def is_proven(voters: Collection[ReplicaId], obeying: Collection[ReplicaId]) -> bool:
    """Tell whether those who obeyed after a read began prove its leader."""
    return has_majority(voters, obeying)


class QuorumReadCheck:
    """Asks for the leaders of this node, and answers those of others. Use from one event loop."""

    def __init__(
        self, home_of: HomeOf, promises_of: Callable[[ReplicaId], Promises | None]
    ) -> None:
        """Make it; `promises_of` returns what a store of this node has promised, None for those of others."""
        self._home_of = home_of
        self._promises_of = promises_of
        self._batchers: dict[int, _Batcher] = {}

    def register(self, router: Router) -> None:
        router.register(CONFIRM, self._confirm)

    async def close(self) -> None:
        for batcher in list(self._batchers.values()):
            await batcher.in_flight.close()

    async def prove(
        self,
        claim: Claim,
        voters: Collection[ReplicaId],
        is_named: Callable[[], bool] = lambda: True,
    ) -> bool:
        """Tell whether a leader of this node still is one, at a moment after the call.

        Late answers are waited for as long as it `is_named`.
        """
        obeying: list[ReplicaId] = []
        others: list[tuple[_Batcher, ReplicaId]] = []
        for voter in voters:
            promises = self._promises_of(voter)
            if promises is None:
                batcher = self._batcher(voter)
                if batcher is not None:
                    others.append((batcher, voter))
            elif obeys(promises, claim):
                obeying.append(voter)
        others.sort(key=_scheduling_lag)
        late: dict[asyncio.Future[bool], ReplicaId] = {}
        while not is_proven(voters, obeying):
            if not others:
                return await _is_proven_late(voters, obeying, late, is_named)
            missing = len(voters) // 2 + 1 - len(obeying)
            asked, others = others[:missing], others[missing:]
            responses = [batcher.ask(claim, voter) for batcher, voter in asked]
            for (_, voter), response in zip(asked, responses, strict=True):
                if await asyncio.shield(response.soon):
                    obeying.append(voter)
                else:
                    late[response.at_last] = voter
        return True

    def _batcher(self, voter: ReplicaId) -> _Batcher | None:
        node = self._home_of(voter)
        if node is None or not node.is_connected:
            return None
        batcher = self._batchers.get(id(node))
        if batcher is None:
            batcher = self._batchers[id(node)] = _Batcher(node)
        return batcher

    async def _confirm(self, requests: list[_Request]) -> bytes:
        return bytes(
            (promises := self._promises_of(voter)) is not None and obeys(promises, claim)
            for voter, claim in requests
        )


class _Response:
    """What a node says of a claim."""

    __slots__ = ("at_last", "soon")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.soon: asyncio.Future[bool] = loop.create_future()
        """False, too, where nothing was said in time."""
        self.at_last: asyncio.Future[bool] = loop.create_future()

    def hurry(self) -> None:
        """Let nobody wait for it who can ask others."""
        if not self.soon.done():
            self.soon.set_result(False)

    def give(self, *, is_so: bool) -> None:
        """Tell who waits."""
        self.at_last.set_result(is_so)
        if not self.soon.done():
            self.soon.set_result(is_so)


class _Batcher:
    """Batches the requests to one node."""

    def __init__(self, node: RemoteNode) -> None:
        self.late_until = 0.0
        self._node = node
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[_Request, _Response] = {}
        self._is_planned = False
        self.in_flight = BackgroundCalls()

    def ask(self, claim: Claim, voter: ReplicaId) -> _Response:
        """Return what a replica will have said of a claim; False where it does not answer."""
        request = voter, claim
        response = self._waiting.get(request)
        if response is None:
            response = self._waiting[request] = _Response(self._loop)
            self._plan()
            if self._waits_in_vain():
                response.hurry()
        return response

    def _waits_in_vain(self) -> bool:
        return len(self.in_flight) >= CALLS_MAX and monotonic() < self.late_until

    def _note_late(self, responses: Collection[_Response]) -> None:
        self.late_until = monotonic() + LATE_S
        for response in (*responses, *self._waiting.values()):
            response.hurry()

    def _plan(self) -> None:
        if self._waiting and not self._is_planned and len(self.in_flight) < CALLS_MAX:
            self._is_planned = True
            self._loop.call_soon(self._send)

    def _send(self) -> None:
        self._is_planned = False
        requests, self._waiting = self._waiting, {}
        self.in_flight.start(self._call(requests)).add_done_callback(self._end)

    def _end(self, _task: asyncio.Task[None]) -> None:
        self._plan()

    async def _call(self, requests: Mapping[_Request, _Response]) -> None:
        confirmed = b""
        hurry = self._loop.call_later(HEDGE_S, self._note_late, requests.values())
        try:
            confirmed = await CONFIRM.call(self._node, list(requests))
        except ObjstoreError:
            self._note_late(())
        finally:
            hurry.cancel()
            if len(confirmed) != len(requests):  # A missing or malformed response confirms nothing.
                confirmed = bytes(len(requests))
            for response, is_so in zip(requests.values(), confirmed, strict=True):
                response.give(is_so=bool(is_so))


async def _is_proven_late(
    voters: Collection[ReplicaId],
    obeying: list[ReplicaId],
    late: Mapping[asyncio.Future[bool], ReplicaId],
    is_named: Callable[[], bool],
) -> bool:
    """Wait for answers that take long."""
    waiting: Collection[asyncio.Future[bool]] = late.keys()
    while waiting and is_named():
        done, waiting = await asyncio.wait(
            waiting, timeout=HEDGE_S, return_when=asyncio.FIRST_COMPLETED
        )
        obeying += [late[response] for response in done if response.result()]
        if is_proven(voters, obeying):
            return True
    return False


def _scheduling_lag(other: tuple[_Batcher, ReplicaId]) -> bool:
    return other[0].late_until > monotonic()
