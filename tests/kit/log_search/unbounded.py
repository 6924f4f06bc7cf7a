"""State reductions for unbounded scopes, which count only writes, membership changes and assigned epochs.

With unlimited reads, crashes, timers, late leader assignments and repeated messages, everything can happen that can happen in a
scope that counts them, and far fewer states need distinguishing. Each rule below substitutes an equivalent behavior or allows
more behaviors. That is sound, because the additional behaviors are checked against the same invariants.

1. *Appends.* A leader is assumed to have sent every replica each of its entries alone with nothing committed (an *entry*), and,
   for each commit index that it had, an empty append after every entry up to that index (a *notice*). Any append that the core
   would send equals a `PromiseRequest` (sent earlier and never consumed), then entries, then a notice. A batch is its entries,
   each appended after the previous one, followed by the notice at the lower of its commit index and its end. An append that does
   not match the log only promises.
2. *Progress is forgotten.* A leader's view of a follower only decides which appends are sent, and all of them already exist. A
   known match index decides nothing later, because the leader and one follower are a majority of three: a response commits on
   arrival or never. Responses are therefore distinguished by index alone, whatever their sender, and those that commit nothing
   are merged.
3. *Appends are done* once their content is held in the leader's epoch or is committed. Within an epoch a replica truncates only
   where its leader's log differs, and that log only grows. The response was sent when the entry was appended.
4. *Stepping down adds nothing.* Whatever can happen to a replica that has lost only its role can happen to it while it has the
   role, with the same outcome: messages of its own epoch are ignored, those of a higher epoch end the role anyway, and an
   assignment starts over. A crash therefore counts only if more than the role is lost. Rejections of an epoch never count, nor do
   requests of a lower epoch, which produce only a rejection.
5. *Reads.* A read whose index is at least everything applied anywhere can be served at any time. It is treated as served, because
   its round sends nothing new. A read with a lower index must never be served. Its round is one empty append that every replica
   responds to. Nothing else is tracked about it or about the reads queued behind it, which are requested again when it ends. A
   leader with such a read can do everything that it can do without one.

Whenever a message is merged or dropped, the core is also run to confirm that the delivery has the same effect (`Sites`), so a
broken rule is still detected. `tests/sim/test_exhaustive.py` compares the result with searches that count everything.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from objstore.consensus import Message, PartitionLog, ReplicaId, Role
from objstore.consensus.messages import (
    AppendReply,
    AppendRequest,
    EpochRefused,
    FetchReply,
    PromiseReply,
)
from objstore.consensus.progress import Progress, ProgressState
from objstore.consensus.quorum import majority_size
from objstore.model.errors import check
from tests.kit.log_access import held_entries

__all__ = ["appends_of", "forget", "plainest"]


def appends_of(core: PartitionLog, targets: Sequence[ReplicaId]) -> Iterator[AppendRequest]:
    """Return what a leader may have sent with its log and commit index, in single steps: point 1."""
    who, epoch, commit = core.replica, core._epoch, core._commit
    bounds = [(0, 0), *((entry.index, entry.epoch) for entry in held_entries(core))]
    for target in targets:
        if target == who:
            continue
        if core._rounds:
            yield AppendRequest(who, target, epoch, 0, 0, 0, core._round)
        for before, entry in zip(bounds, held_entries(core), strict=False):
            yield AppendRequest(who, target, epoch, *before, 0, 0, (entry,))
        for end in bounds[: commit + 1] if commit else ():
            yield AppendRequest(who, target, epoch, *end, commit, 0)


def forget(core: PartitionLog) -> None:
    """Drop what decides nothing any more, in a core without a Ready: points 2 and 5."""
    is_bad = any(
        context > index  # type: ignore[operator]
        for _, index, contexts in core._rounds
        for context in contexts
    )
    core._rounds.clear()
    core._reads_waiting.clear()
    core._round = int(is_bad)
    if is_bad:
        core._rounds.append((1, 0, [1]))
    if core._role is not Role.LEADER:
        return
    check(majority_size(len(core.membership.voters)) == 2, "one answer must be a majority")
    for peer in core._progress:
        progress = core._progress[peer] = Progress(next_index=core.last_index + 1)
        progress.state = ProgressState.REPLICATE
        progress.round_sent = core._round


def plainest(core: PartitionLog, message: Message) -> Message | None:
    """Return the plainest message that does the same here, now and later; nothing if it does nothing: points 2 to 4."""
    if isinstance(message, AppendReply):
        return _plainest_answer(core, message)
    if isinstance(message, EpochRefused):
        return None
    if isinstance(message, PromiseReply | FetchReply):
        is_open = core._role is Role.CANDIDATE and message.epoch >= core._epoch
        return message if is_open else None
    if message.epoch < core._epoch:
        return None
    if isinstance(message, AppendRequest) and message.epoch == core._epoch:
        return None if _is_done(core, message) else message
    return message


def _is_done(core: PartitionLog, message: AppendRequest) -> bool:
    if message.source != core._leader:
        return True
    if not message.entries:
        return not message.round and min(message.previous_index, message.commit) <= core._commit
    entry = message.entries[0]
    return entry.index <= core._commit or (
        core._log.last_epoch == core._epoch and core._log.epoch_at(entry.index) == entry.epoch
    )


def _plainest_answer(core: PartitionLog, message: AppendReply) -> AppendReply | None:
    if core._role is not Role.LEADER or message.epoch < core._epoch:
        return None
    index = message.index if message.accepted else 0
    if index <= core._commit or core._log.epoch_at(index) not in {None, core._epoch}:
        index = 0
    return replace(
        message,
        source=core.membership.peers_of(core.replica)[0],
        accepted=True,
        index=index,
        hint_epoch=0,
        round=message.round if core._rounds else 0,
    )
