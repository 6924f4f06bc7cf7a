"""The model of uploads and of the rebalancer. The product's `DataStore` and rings choose every scheme and every drive."""

from __future__ import annotations

import random
from typing import Final

from msgspec.structs import replace

from objstore.cluster.control.store import ControlStore
from objstore.cluster.stored_rings import BALANCED_RING, is_balanced
from objstore.model.limits import KIB, MIB
from objstore.model.names import DataId
from objstore.model.objects import Extent, Scheme
from objstore.replication.data_rings import DataRings
from objstore.replication.locations import located
from objstore.replication.store import DataStore
from tests.kit.control_simulation.life.contents import Contents, StoredObject

__all__ = ["RebalancerModel"]

_SIZES: Final = {"small": 64 * KIB, "medium": 256 * KIB, "large": 2 * MIB}
_BLOCK_BYTES: Final = 4 * MIB
_OBJECTS_PER_SIZE: Final = 5


class RebalancerModel:
    """Moves the objects as one node sees the rings. An object moves as a whole, when all its new drives are online."""

    def __init__(self, contents: Contents, rings: DataRings, chance: random.Random) -> None:
        self._contents = contents
        self._rings = rings
        self._chance = chance
        self._data = DataStore({}, rings, on_damage=lambda *_: None, block_bytes=_BLOCK_BYTES)

    def upload_objects(self) -> None:
        """Fill a new store. One object of each size has reduced redundancy."""
        for label, size in _SIZES.items():
            for number in range(_OBJECTS_PER_SIZE):
                is_reduced = number == 0
                scheme = self._data.scheme_of(size, is_reduced=is_reduced)
                extent = Extent(self._new_id(), 0, size, _BLOCK_BYTES, scheme, self._rings.version)
                name = f"{'reduced ' * is_reduced}{label} object {number}"
                shards = located(self._rings, extent, 0)
                self._contents.objects.append(StoredObject(name, is_reduced, extent, shards))

    def overwrite_objects(self) -> None:
        """Clients write some objects again, so that even a ring that is replaced at once places data."""
        for one in self._contents.objects[1::_OBJECTS_PER_SIZE]:
            self._place(one, self._data.scheme_of(one.extent.size, is_reduced=one.is_reduced))

    async def work(self, control: ControlStore, objects_max: int) -> None:
        """Move some objects, or record that the ring is balanced. This follows `Rebalancer.work`."""
        version = self._rings.version
        if await is_balanced(control, version):
            return
        due = [one for one in self._contents.objects if one.extent.ring_version < version]
        for one in self._chance.sample(due, min(len(due), objects_max)):
            self._move(one)
        if not due:
            await control.put(BALANCED_RING, b"%d" % version)

    def _move(self, one: StoredObject) -> None:
        old = one.extent
        if sum(map(self._contents.is_online, one.shards)) >= old.scheme.k:
            self._place(one, self._data.scheme_of(old.size, is_reduced=self._data.is_reduced(old)))

    def _place(self, one: StoredObject, scheme: Scheme) -> None:
        old = one.extent
        data_id = old.data_id if scheme == old.scheme else self._new_id()
        new = replace(old, data_id=data_id, scheme=scheme, ring_version=self._rings.version)
        shards = located(self._rings, new, 0)
        if all(map(self._contents.is_online, shards)):
            self._contents.move_object(one, new, shards)

    def _new_id(self) -> DataId:
        return DataId(self._chance.randbytes(16))
