"""Leader election: a candidate collects a majority of votes (*promises*), adopts the voters' best log and commits a no-op.

    assigned by the control store
       | persist the local promise, request the promises of the voters
       v
    promises of a majority  ->  best log = highest (epoch of last entry, length)     rules 1 and 2
       | if another replica has the best log: fetch what is missing, truncate what diverges
       v
    majority of the membership in the fetched log?   if not, also request promises from its voters
       v
    append a no-op of the new epoch; replicate; serve when it is committed            rule 3

Logs are compared by the epoch of their last entry first, because a longer log may come from a leader that never reached a
majority, while a later leader committed a shorter one. If the voter with the best log stops responding, the candidate excludes it
and queries the others again, so one dead replica never blocks a takeover that a majority supports. The rule numbers refer to
`DESIGN.md`.
"""

from __future__ import annotations

from objstore.consensus.membership import NO_REPLICA, Membership, ReplicaId, encode_membership
from objstore.consensus.messages import (
    Entry,
    EntryKind,
    Epoch,
    FetchReply,
    FetchRequest,
    InstallImage,
    PromiseReply,
    PromiseRequest,
)
from objstore.consensus.quorum import has_majority
from objstore.consensus.ready import CANDIDATE, FOLLOWER, LEADER, LogConfig, LogState
from objstore.consensus.reconfiguring import Reconfigurer
from objstore.model.errors import NotLeader
from objstore.model.instant import Instant

__all__ = ["Candidate"]


class Candidate(Reconfigurer):
    """The election logic of a replica: once assigned as leader, it collects votes and missing entries before it serves."""

    __slots__ = ("_awaits_all", "_promises", "_retry_at", "_source")

    def __init__(self, config: LogConfig, state: LogState) -> None:
        super().__init__(config, state)
        self._promises: dict[ReplicaId, tuple[int, int]] = {}
        self._source = NO_REPLICA
        self._retry_at: Instant | None = None
        self._awaits_all = False
        """Whether the candidate waits up to `resend_ms` for all votes, because a voter may have lost log entries."""

    def become_leader(self, epoch: Epoch, now: Instant) -> NotLeader | None:
        """Start the election for an epoch that the control store has assigned to this replica. Idempotent.

        Returns `NotLeader` if this replica is not a voter, or has already voted in this epoch or a higher one. A leader that
        restarts therefore needs a new epoch.
        """
        if epoch == self._epoch and self._leader == self.replica and self._role is not FOLLOWER:
            return None
        if epoch <= self._epoch:
            return NotLeader("the epoch was already used", leader=self.leader)
        if not self.membership.is_voter(self.replica):
            return NotLeader("only a voter can lead", leader=self.leader)
        self._become_follower("assigned as leader for a higher epoch")
        self._promise(epoch, self.replica)
        self._take_role(CANDIDATE)
        self._trace("takeover", epoch=epoch)
        self._source = NO_REPLICA
        self._promises = {self.replica: (self._log.last_epoch, self._log.last_index)}
        self._awaits_all = self._may_be_stale
        self._request_promises(now)
        self._try_open(now)
        return None

    def force_membership(self, epoch: Epoch) -> None:
        """For disaster recovery, make this replica the only voter, without the consent of a majority.

        This breaks the log's durability guarantee: committed entries that this replica lacks are lost. Nothing happens unless
        `epoch` is above the replica's current epoch. The caller must ensure that the former majority never rejoins the partition,
        and must then assign this replica as leader for an even higher epoch.
        """
        if epoch <= self._epoch:
            return
        self._become_follower("the membership was forced")
        self._promise(epoch, self.replica)
        payload = encode_membership(Membership((self.replica,)))
        self._append((Entry(epoch, self._log.last_index + 1, payload, EntryKind.MEMBERSHIP),))

    # --- rule 1: promises

    def _request_promises(self, now: Instant) -> None:
        for voter in self.membership.voters:
            if voter not in self._promises:
                self._send(PromiseRequest(self.replica, voter, self._epoch))
        self._retry_at = Instant(now + self.config.resend_ms)

    def _on_promise_reply(self, message: PromiseReply, now: Instant) -> None:
        if self._role is not CANDIDATE or message.epoch != self._epoch:
            return
        if not message.granted:
            self._trace("promise_denied", epoch=self._epoch, peer=message.source)
            self._awaits_all = self.config.expects_rollback
            return
        if self.config.expects_rollback and message.last_epoch >= self._epoch:
            self._become_follower("this replica led the epoch before it was rolled back")
            return
        self._promises[message.source] = (message.last_epoch, message.last_index)
        self._try_open(now)

    def _has_promises(self) -> bool:
        """Return whether a majority of the voters has durably voted for this candidate in its epoch (`DESIGN.md` rule 1)."""
        return has_majority(self.membership.voters, self._promises)

    # --- rule 2: the best log

    def _rank(self, last_epoch: int, last_index: int) -> tuple[int, int]:
        """Return a sort key for how up to date a log is: the epoch of its last entry, then its length (`DESIGN.md` rule 2)."""
        return last_epoch, last_index

    def _best_source(self) -> ReplicaId:
        """Return the replica with the most up-to-date log among those that voted for this candidate. The candidate wins ties."""
        self._promises[self.replica] = (self._log.last_epoch, self._log.last_index)
        best = self.replica
        for replica, bounds in self._promises.items():
            if self._rank(*bounds) > self._rank(*self._promises[best]):
                best = replica
        return best

    def _try_open(self, now: Instant) -> None:
        """Once the candidate has enough votes, become leader, or first fetch entries from a voter whose log is ahead.

        A majority is normally enough. If a voter may have lost log entries, as after a restore of its disk, the candidate waits
        for all votes, but no longer than `LogConfig.resend_ms`.
        """
        if self._source or not self._has_promises():
            return
        if self._awaits_all and not self._promises.keys() >= set(self.membership.voters):
            return
        best = self._best_source()
        if best != self.replica:
            self._source = best
            self._fetch(self._log.last_index, self._log.last_epoch, now)
        else:
            self._open_epoch(now)

    def _fetch(self, previous_index: int, previous_epoch: int, now: Instant) -> None:
        self._send(
            FetchRequest(self.replica, self._source, self._epoch, previous_index, previous_epoch)
        )
        self._retry_at = Instant(now + self.config.resend_ms)

    def _on_fetch_reply(self, message: FetchReply, now: Instant) -> None:
        if not self._is_from_source(message.source, message.epoch):
            return
        if message.snapshot_follows:
            self._retry_at = Instant(now + self.config.image_ms)
        elif not message.matched:
            self._fetch(*self._conflict_hint(message.previous_index, message.previous_epoch), now)
        elif self._log.epoch_at(message.previous_index) == message.previous_epoch:
            self._accept_fetched(message, now)

    def _is_from_source(self, replica: ReplicaId, epoch: int) -> bool:
        return self._role is CANDIDATE and epoch == self._epoch and replica == self._source

    def _accept_fetched(self, message: FetchReply, now: Instant) -> None:
        """Append the entries that the candidate fetched from a voter, with their original epochs, and request any that remain."""
        self._accept_entries([entry for entry in message.entries if entry.index > self._commit])
        self._continue_fetch(now)

    def _continue_fetch(self, now: Instant) -> None:
        bounds = self._promises[self._source]
        if (self._log.last_epoch, self._log.last_index) == bounds:
            self._source = NO_REPLICA
            if not self._has_promises():
                self._request_promises(now)
            self._try_open(now)
        else:
            self._fetch(self._log.last_index, self._log.last_epoch, now)

    def _on_install_image(self, message: InstallImage, now: Instant) -> None:
        """Install a replica image. If it came from the voter whose log this candidate is fetching, resume that fetch."""
        super()._on_install_image(message, now)
        if self._is_from_source(message.source, message.epoch):
            self._continue_fetch(now)

    # --- rule 3: the leader's no-op

    def _open_epoch(self, now: Instant) -> None:
        if not self.membership.is_voter(self.replica):
            self._become_follower("this replica is not a voter in the most recent log")
            return
        self._take_role(LEADER)
        self._may_be_stale = self._awaits_all = False
        self._retry_at = None
        self._durable = 0
        self._inflight_bytes = 0
        self._progress = {}
        self._reset_progress(probe_next=self._log.last_index + 1)
        self._append((self._no_op_entry(),))
        self._no_op_index, self._led_epoch = self._log.last_index, self._epoch
        self._trace("leading", epoch=self._epoch, first=self._no_op_index)
        self._wake(now)

    def _no_op_entry(self) -> Entry:
        """Return the no-op that starts an epoch. Committing it also commits all older entries (`DESIGN.md` rule 3)."""
        return Entry(self._epoch, self._log.last_index + 1, b"", EntryKind.NO_OP)

    # --- timers

    def _retry(self, now: Instant) -> None:
        """Handle an election timeout: give up on a voter that did not send its entries, and request the missing votes again."""
        self._awaits_all = False
        if self._source:
            self._trace("source_silent", epoch=self._epoch, source=self._source)
            self._promises.pop(self._source, None)
            self._source = NO_REPLICA
        self._request_promises(now)
        self._try_open(now)

    def _clear_role_state(self) -> None:
        super()._clear_role_state()
        self._promises = {}
        self._source = NO_REPLICA
        self._retry_at = None
