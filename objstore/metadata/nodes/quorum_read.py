"""How a leader proves, before it answers a read, that nobody has taken its place: it asks what the others have promised.

A read is right when no later leader can have acknowledged anything before it began. A later one serves only after a majority has
promised it its epoch, so a majority that says, after the read began, that its last promise is still the one to this leader is a
proof. What this leader itself acknowledged is in its file by then.

Each node answers from memory, in the table that `ReplicaLog` raises before a promise leaves, and so nobody waits for a disk. All
reads of a moment share a question. On a line that is full an answer waits for a second and more: others are asked
meanwhile, and it counts all the same. Rejected: the read round of the log, which passes through writers on both sides and would
wait for their commits; a lease, which rests on clocks.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from time import monotonic
from typing import Final, TypeAlias

import msgspec

from objstore.consensus import Epoch, ReplicaId
from objstore.consensus.quorum import has_majority
from objstore.metadata.nodes.remote_node import HomeOf, RemoteNode, RpcMethods
from objstore.model.errors import ObjstoreError
from objstore.model.names import PartitionId

__all__ = ["CONFIRM", "Claim", "Promises", "QuorumReadCheck", "is_proven", "obeys"]

CONFIRM: Final = "replicas.confirm"
"""Claims with who has to confirm them -> a byte for each, 1 where it is so."""
ANSWER_S: Final = 0.3
"""After so long others are asked, too."""
RETRY_TIMEOUT_S: Final = 5.0
"""After so long an answer does not count any more."""
LATE_S: Final = 1.0
"""How long somebody who did not answer is asked last."""
QUESTIONS_MAX: Final = 2
"""To one node at a time: what comes meanwhile shares the next one."""

Promises: TypeAlias = Mapping[PartitionId, tuple[Epoch, ReplicaId]]


class Claim(msgspec.Struct, frozen=True, array_like=True):
    """A replica says that it leads a partition."""

    partition: PartitionId
    epoch: Epoch
    leader: ReplicaId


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
        self._askings: dict[int, _Asking] = {}
        self.methods: RpcMethods = {CONFIRM: self._confirm}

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
        others: list[tuple[_Asking, ReplicaId]] = []
        for voter in voters:
            promises = self._promises_of(voter)
            if promises is None:
                asking = self._asking(voter)
                if asking is not None:
                    others.append((asking, voter))
            elif obeys(promises, claim):
                obeying.append(voter)
        others.sort(key=_scheduling_lag)
        late: dict[asyncio.Future[bool], ReplicaId] = {}
        while not is_proven(voters, obeying):
            if not others:
                return await _is_proven_late(voters, obeying, late, is_named)
            missing = len(voters) // 2 + 1 - len(obeying)
            asked, others = others[:missing], others[missing:]
            answers = [asking.ask(claim, voter) for asking, voter in asked]
            for (_, voter), answer in zip(asked, answers, strict=True):
                if await asyncio.shield(answer.soon):
                    obeying.append(voter)
                else:
                    late[answer.at_last] = voter
        return True

    def _asking(self, voter: ReplicaId) -> _Asking | None:
        node = self._home_of(voter)
        if node is None or not node.is_connected:
            return None
        asking = self._askings.get(id(node))
        if asking is None:
            asking = self._askings[id(node)] = _Asking(node)
        return asking

    async def _confirm(self, body: bytes) -> bytes:
        return bytes(
            (promises := self._promises_of(voter)) is not None and obeys(promises, claim)
            for voter, claim in _DECODER.decode(body)
        )


_Question: TypeAlias = tuple[ReplicaId, Claim]
_DECODER: Final = msgspec.msgpack.Decoder(list[_Question])


class _Answer:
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


class _Asking:
    """What one node is asked."""

    def __init__(self, node: RemoteNode) -> None:
        self.late_until = 0.0
        self._node = node
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[_Question, _Answer] = {}
        self._is_planned = False
        self._in_flight: set[asyncio.Task[None]] = set()

    def ask(self, claim: Claim, voter: ReplicaId) -> _Answer:
        """Return what a replica will have said of a claim; False where it does not answer."""
        question = voter, claim
        answer = self._waiting.get(question)
        if answer is None:
            answer = self._waiting[question] = _Answer(self._loop)
            self._plan()
            if self._waits_in_vain():
                answer.hurry()
        return answer

    def _waits_in_vain(self) -> bool:
        return len(self._in_flight) >= QUESTIONS_MAX and monotonic() < self.late_until

    def _note_late(self, answers: Collection[_Answer]) -> None:
        self.late_until = monotonic() + LATE_S
        for answer in (*answers, *self._waiting.values()):
            answer.hurry()

    def _plan(self) -> None:
        if self._waiting and not self._is_planned and len(self._in_flight) < QUESTIONS_MAX:
            self._is_planned = True
            self._loop.call_soon(self._send)

    def _send(self) -> None:
        self._is_planned = False
        questions, self._waiting = self._waiting, {}
        task = self._loop.create_task(self._ask(questions))
        self._in_flight.add(task)
        task.add_done_callback(self._end)

    def _end(self, task: asyncio.Task[None]) -> None:
        self._in_flight.discard(task)
        self._plan()

    async def _ask(self, questions: Mapping[_Question, _Answer]) -> None:
        said: Sequence[int] = bytes(len(questions))
        hurry = self._loop.call_later(ANSWER_S, self._note_late, questions.values())
        try:
            body = msgspec.msgpack.encode(list(questions))
            said = await self._node.call(CONFIRM, body, deadline_s=RETRY_TIMEOUT_S)
        except ObjstoreError:
            self._note_late(())
        finally:
            hurry.cancel()
            for answer, is_so in zip(questions.values(), said, strict=True):
                answer.give(is_so=bool(is_so))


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
            waiting, timeout=ANSWER_S, return_when=asyncio.FIRST_COMPLETED
        )
        obeying += [late[answer] for answer in done if answer.result()]
        if is_proven(voters, obeying):
            return True
    return False


def _scheduling_lag(other: tuple[_Asking, ReplicaId]) -> bool:
    return other[0].late_until > monotonic()
