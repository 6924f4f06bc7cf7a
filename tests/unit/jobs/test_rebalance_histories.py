"""Random histories of data that moves: nodes come, go and are away, and the process ends in the middle.

OBJSTORE_MOVES=5000 .venv/bin/python -m pytest tests/unit/jobs/test_rebalance_histories.py
"""

from __future__ import annotations

import inspect
import os
import random
import textwrap
from contextlib import suppress
from itertools import cycle

import pytest

from objstore.jobs.cleanup.gc import GarbageCollector
from objstore.jobs.healing import rebalance as mover
from objstore.jobs.healing.repair import MoveGuard, Repairer
from objstore.jobs.healing.throttle import HealThrottle
from objstore.jobs.job import JobState
from objstore.model.errors import ObjstoreError
from objstore.model.instant import Instant
from objstore.model.names import NodeId
from objstore.model.objects import Scheme
from objstore.replication import shard_migration as rehoming
from objstore.replication import store
from objstore.replication.hedged_read import ReadTimes
from objstore.replication.locations import Ways, located, shard_ids
from objstore.s3.objects.storage_class import REDUCED
from tests.tiers import scaled
from tests.unit.service.conftest import PowerCut, Powered

pytestmark = pytest.mark.system

SEEDS = int(os.environ.get("OBJSTORE_MOVES", scaled(8, 40)))
NODES = 6
STEPS = 12
COPIES = Scheme(1, 2)
KEYS = [b"%d" % number for number in range(5)]


class Lost(AssertionError):
    """Something that was acknowledged does not read right."""


class Moves:
    """A bucket on several nodes, and the bytes that should be in it."""

    def __init__(self, world, bucket, chance, classes=("",)):
        self.world, self.bucket, self.chance = world, bucket, chance
        self.classes = cycle(classes)
        self.sent = {}
        world.store.copied_bytes_max = 5_000  # some are coded, where fewer bytes are wanted
        world.store._ways = Ways(lambda _drive: 1, ReadTimes())
        world.store._homes.nodes = {drive: NodeId(drive) for drive in world.places}
        self.repairer = Repairer(world.plain_catalog, world.ids, world.clock)
        self.repairer.heal_throttle = HealThrottle.at_full_speed()
        self.repairer.serve(world.store)
        self.mover = self.new_mover()

    def new_mover(self):
        """Return the mover of a process that was just started."""
        world = self.world
        homes = world.store._homes
        return mover.Rebalancer(
            world.plain_control,
            Mortal(world.plain_catalog, world.power, {"submit_to"}),
            Mortal(world.store, world.power, {"rehome", "leave", "write"}),
            lambda: homes.version,
            world.ids,
            world.clock,
            guard=MoveGuard(),
            pause=self.pause,
        )

    async def pause(self, _seconds):
        """Let a client in between."""
        if self.chance.random() < 0.3:
            await self.check()

    async def put(self):
        key, data = (
            self.chance.choice(KEYS),
            self.chance.randbytes(self.chance.choice((3_000, 9_000))),
        )
        await self.world.put(self.bucket, key, data, storage_class=next(self.classes))
        self.sent[key] = data

    async def delete(self):
        key = self.chance.choice(KEYS)
        await self.world.delete(self.bucket, key)
        self.sent.pop(key, None)

    async def ring(self):
        """Some nodes hold data from now on, and the others give theirs away."""
        drives = list(self.world.places)
        holding = self.chance.sample(drives, self.chance.randint(3, NODES))
        self.world.store._homes.publish(holding, leaving=set(drives) - set(holding))

    async def away(self):
        """One node at most is away: the promise of the scheme."""
        number = self.chance.randrange(NODES)
        self.world.store.fallbacks._wary_until_s.clear()
        for index, drive in enumerate(self.world.drives):
            drive.is_away = index == number and not drive.is_away

    async def move(self):
        """Move data until the power fails, or all is in place."""
        self.world.power.steps_left = self.chance.choice((self.chance.randrange(20), None))
        try:
            await self.mover.work()
        except PowerCut:
            self.mover = self.new_mover()
        finally:
            self.world.power.steps_left = None

    async def collect(self):
        world = self.world
        world.clock.at = Instant(world.clock.at + 1)
        await GarbageCollector(world.plain_catalog, world.store, world.ids, world.clock).work()

    async def check(self):
        """Everything reads as it was sent, also without what is in the trash."""
        steps_left, self.world.power.steps_left = self.world.power.steps_left, None
        for drive in self.world.drives:
            if not drive.is_away:
                await drive.purge_trash(Instant(2**60))
        for key, data in self.sent.items():
            try:
                is_right = await self.world.get(self.bucket, key) == data
            except ObjstoreError as error:
                raise Lost(key) from error
            if not is_right:
                raise Lost(key)
        await self.check_places()
        self.world.power.steps_left = steps_left

    async def play(self):
        """Do this and that, and look after each step; then let everything come to rest."""
        actions = (
            self.put,
            self.put,
            self.delete,
            self.ring,
            self.away,
            self.move,
            self.move,
            self.collect,
        )
        for _ in range(STEPS):
            with suppress(ObjstoreError):
                await self.chance.choice(actions)()
            await self.check()
        for drive in self.world.drives:
            drive.is_away = False
        self.mover = self.new_mover()
        while await self.repairer.work() is JobState.BUSY:
            pass
        for _ in range(4):
            await self.mover.work()
        await self.check()
        await self.check_places(is_over=True)

    async def check_places(self, *, is_over=False):
        """A move takes no copy that still counts; in the end each is there, and none on a node that is to go."""
        homes, places = self.world.store._homes, self.world.places
        for partition in range(256):
            references, _ = await self.world.plain_catalog.readable(partition, None, limit=1_000)
            for extent in (reference.extent for reference in references):
                for block in range(extent.blocks_count):
                    drives = {
                        drive
                        for drive, shard in zip(
                            located(homes, extent, block), shard_ids(extent, block), strict=True
                        )
                        if drive is not None and shard.name in places[drive].files
                    }
                    kept = drives - homes.leaving if is_over else drives
                    if len(kept) < extent.scheme.width - (not is_over):
                        raise Lost(drives)


class Mortal:
    """Passes calls on; the power may fail before and after those that change something."""

    def __init__(self, inner, power, changes):
        self._inner, self._powered, self._changes = inner, Powered(inner, power), changes

    def __getattr__(self, name):
        return getattr(self._powered if name in self._changes else self._inner, name)


def play_all(run_anew, seeds, **how):
    """Play histories; a fault says in which one it is."""
    for seed in seeds:

        async def story(world, seed=seed):
            await Moves(world, await world.bucket(), random.Random(seed), **how).play()

        try:
            run_anew(story, drives_count=NODES, scheme=COPIES)
        except Lost as fault:
            fault.add_note(f"seed {seed}")
            raise


def test_moved_data_can_always_be_read(run_anew):
    """A move touches every byte of a store; what it drops nobody has any more. Some objects survive one loss, others two."""
    play_all(run_anew, range(SEEDS), classes=("", REDUCED, REDUCED))


BROKEN = {
    "the old copies go before the new places are known": (
        mover, mover.Rebalancer, "_migrate", "extent = await store.rehome(old)",
        "extent = await store.rehome(old); await self._data.leave(old, extent)",
    ),
    "what could not move is forgotten": (
        store, store.DataStore, "rehome", "misplaced=tuple(chain(seen.marks, *moved))", "misplaced=()",
    ),
    "a move that has to wait is taken for done": (
        mover, mover.Rebalancer, "_migrate", "return not extent.misplaced_shards", "return True",
    ),
    "copies that stay are left behind, too": (
        rehoming, rehoming, "left_behind", "old != new", "True",
    ),
}  # fmt: skip


@pytest.mark.parametrize("broken", BROKEN)
def test_a_broken_rule_of_moves_is_found(run_anew, monkeypatch, broken):
    """Histories that end well whatever the mover does prove nothing."""
    module, owner, name, rule, instead = BROKEN[broken]
    source = textwrap.dedent(inspect.getsource(getattr(owner, name)))
    assert rule in source
    namespace = dict(vars(module))
    exec(f"from __future__ import annotations\n{source.replace(rule, instead)}", namespace)
    monkeypatch.setattr(owner, name, namespace[name])
    if owner is module:  # functions are imported by name
        monkeypatch.setattr(store, name, namespace[name])
    with pytest.raises(Lost):
        play_all(run_anew, range(60))
