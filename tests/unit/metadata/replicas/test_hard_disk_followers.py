"""A partition that is led by a catalog drive and has followers on hard disks, in steps of simulated time."""

from __future__ import annotations

from contextlib import ExitStack, closing
from itertools import count

import pytest

from objstore.consensus import Epoch, Membership, ReplicaId
from objstore.metadata.replicas.events import Bootstrap, Deliver, Lead, Proposal
from objstore.metadata.replicas.writer.apply_speed import SEEKING_GROUP_COMMANDS as GROUP
from objstore.metadata.replicas.writer.backlog import BEHIND_S
from objstore.metadata.replicas.writer.lag_limit import LAG_ENTRIES, SILENT_MS
from objstore.metadata.replicas.writer.machine import ReplicaMachine
from objstore.metadata.replicas.writer.prefetch import Prefetcher
from objstore.metadata.sqlite.file import open_catalog_writer
from objstore.metadata.state_machine.commands import OpenShard
from objstore.model.instant import Instant
from tests.kit.catalogues.commands import CommandKit
from tests.kit.catalogues.tiny_stores import BUCKET
from tests.unit.metadata.replicas.test_slow_drives import COMMAND_S, PARTITION, key_of

SSD, OTHER_SSD, DISK, OTHER_DISK = map(ReplicaId, ("cat-a", "cat-b", "c", "d"))
STEP_MS = int(1000 * GROUP * COMMAND_S)
CLIENTS = 4 * GROUP
BACKLOG_MAX = BEHIND_S / COMMAND_S + (LAG_ENTRIES + 2) * GROUP


class Partition:
    """In each step, every idle client sends an upload, and every hard disk applies one group of entries."""

    def __init__(self, connections):
        self.connections, self.kit, self.now = connections, CommandKit(BUCKET.bucket_id), Instant(0)
        self.machines = {name: ReplicaMachine(one, name, self) for name, one in connections.items()}
        self.messages, self.offline, self.numbers = [], set(), count()
        self.waiting, self.acknowledged = set(), set()
        for machine in self.machines.values():
            machine.take(Bootstrap({PARTITION: Membership(tuple(connections))}, int), self.now)
        self.settle()
        self.lead(SSD, 1)
        self.machines[SSD].take(Proposal(PARTITION, self.kit.make(OpenShard), None, 0), self.now)
        self.settle()
        for name in connections.keys() & {DISK, OTHER_DISK}:
            self.machines[name].backlog.pace.write_s = COMMAND_S

    def send(self, _partition, message):
        self.messages.append(message)

    def first_followers(self, _partition, _voters):
        return ()

    def report(self, _report):
        pass

    def answer(self, ticket, answer):
        if ticket in self.waiting and not isinstance(answer, Exception):
            self.acknowledged.add(ticket)
        self.waiting.discard(ticket)

    def lead(self, name, epoch):
        self.leader = self.machines[name]
        self.leader.take(Lead(PARTITION, Epoch(epoch)), self.now)
        self.waiting.clear()
        self.settle()

    def settle(self):
        online = {name: one for name, one in self.machines.items() if name not in self.offline}
        while any(machine.work(self.now) for machine in online.values()) or self.messages:
            messages, self.messages = self.messages, []
            for message in messages:
                if message.target in online:
                    online[message.target].take(Deliver(((PARTITION, message),)), self.now)

    def run(self, steps_count):
        """Return the number of uploads that were acknowledged."""
        before = len(self.acknowledged)
        for _ in range(steps_count):
            self.now = Instant(self.now + STEP_MS)
            while len(self.waiting) < CLIENTS:
                self.waiting.add(key := key_of(next(self.numbers)))
                self.leader.take(Proposal(PARTITION, self.kit.put(key, b"x"), key, 0), self.now)
            self.leader.handle_timers(self.now)
            for name in sorted(self.machines.keys() - self.offline):
                prefetcher = Prefetcher(self.connections[name], self.machines[name].backlog)
                if name in {DISK, OTHER_DISK} and prefetcher.is_due:
                    prefetcher.advance(lambda: False)
            self.settle()
        return len(self.acknowledged) - before

    def missing_on(self, name):
        stored = {key for (key,) in self.connections[name].execute("SELECT key FROM objects")}
        return len(self.acknowledged - stored)


@pytest.fixture
def partition_on(tmp_path):
    def open_partition(*names):
        files = (closing(open_catalog_writer(tmp_path / name)) for name in names)
        return Partition(dict(zip(names, map(stack.enter_context, files), strict=True)))

    with ExitStack() as stack:
        yield open_partition


@pytest.mark.parametrize("successor", [OTHER_DISK, OTHER_SSD])
def test_hard_disk_keeps_up_so_that_writes_continue_when_the_leader_fails(partition_on, successor):
    partition = partition_on(SSD, successor, DISK)
    assert partition.run(40) >= 30 * GROUP
    assert 0 < partition.missing_on(DISK) <= BACKLOG_MAX
    partition.offline.add(SSD)
    partition.lead(successor, 2)
    assert partition.run(2 * LAG_ENTRIES)
    assert partition.missing_on(successor) == 0


def test_catalog_drives_ignore_a_silent_hard_disk_and_let_it_catch_up_later(partition_on):
    partition = partition_on(SSD, OTHER_SSD, DISK)
    partition.run(5)
    partition.offline.add(DISK)
    partition.run(SILENT_MS // STEP_MS + 2)
    assert partition.run(4) == 4 * CLIENTS
    assert partition.missing_on(DISK) > BACKLOG_MAX
    partition.offline.clear()
    assert all(partition.run(4) for _ in range(40))
    assert partition.missing_on(DISK) <= BACKLOG_MAX
