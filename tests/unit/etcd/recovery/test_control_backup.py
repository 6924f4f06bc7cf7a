"""The control store of a cluster as a file, and as a copy again."""

from __future__ import annotations

import pytest

from objstore.cluster.control.cluster_id import RECOVERIES_KEY
from objstore.cluster.control.lineage import SESSIONS
from objstore.cluster.control.reader import ControlReader
from objstore.cluster.control.store import CLUSTER_KEY, Item
from objstore.cluster.stored_rings import DATA_RINGS, ring_key
from objstore.etcd.recovery.backup_file import (
    RESTORED_KEY,
    decode_saved,
    encode_saved,
    recovered_content,
    restored_content,
)
from objstore.etcd.recovery.mirror_restore import restore_copy
from objstore.model.instant import Instant
from objstore.model.names import DriveId, NodeId
from objstore.model.startup import StartupError
from objstore.placement import ONE_ZONE, Member, Ring, assign

RING = assign(
    (Member(DriveId("d"), NodeId("n"), ONE_ZONE),), None, partitions_count=8, width=1, version=3
)
ITEMS = [
    Item(CLUSTER_KEY, b"c1", 1),
    Item("buckets/a", b"\x00\xff", 2),
    Item("steward", b"n", 4),
    Item(ring_key(DATA_RINGS, 3), RING.encode(), 3),
]
SAMPLE = bytes.fromhex("01b778dd03fa54db5694a2633104059192a96275636b6574732f61c40200ff")


def test_a_file_of_version_1_can_be_read():
    """It may be years old when it is needed."""
    assert decode_saved(SAMPLE).content == {"buckets/a": b"\x00\xff"}


def test_a_later_ring_never_gets_the_number_of_one_that_was_forgotten():
    """Data that names that number would be looked for on the wrong drives, and swept there."""
    content = restored_content(decode_saved(encode_saved("c1", 4, Instant(5), ITEMS)))
    rings = [Ring.decode(value) for key, value in content.items() if key.startswith(DATA_RINGS)]
    assert [ring.version for ring in rings] == [3, 1_003]
    assert rings[0].members == rings[1].members
    assert content[RESTORED_KEY] == b"5"


def test_a_new_etcd_gets_all_but_the_steward_and_the_name():
    """Who was the steward writes by revisions of the old one; the name says that everything is there, and comes last."""
    content = recovered_content({item.key: item.value for item in ITEMS} | {SESSIONS + "old": b""})
    assert content.keys() == {
        RECOVERIES_KEY,
        f"{SESSIONS}{1:016x}",
        "buckets/a",
        ring_key(DATA_RINGS, 3),
    }
    assert content[RECOVERIES_KEY] == b"1"
    assert recovered_content(content)[RECOVERIES_KEY] == b"2"


def test_a_copy_is_made_from_a_backup_where_none_knows_more(tmp_path):
    """The wrong file, or an old one, must not replace the last copy that there is."""
    file, directory = tmp_path / "backup", tmp_path / "d"
    directory.mkdir()
    file.write_bytes(encode_saved("c1", 4, Instant(5), ITEMS))
    restore_copy(file, directory)
    reader = ControlReader(directory / "cluster" / "control.sqlite")
    assert reader.get("buckets/a").value == b"\x00\xff"
    assert reader.revision() == 4
    with pytest.raises(StartupError, match="is in use"):
        restore_copy(file, directory)
    reader.close()
    with pytest.raises(StartupError, match="at least as recent as the backup"):
        restore_copy(file, directory)
    file.write_bytes(encode_saved("c2", 9, Instant(5), ITEMS))
    with pytest.raises(StartupError, match="but the backup is from cluster"):
        restore_copy(file, directory)
    file.write_bytes(b"something else")
    with pytest.raises(StartupError, match="not a control store backup"):
        restore_copy(file, directory)


def test_a_restore_ranks_recoveries_above_revisions(tmp_path):
    """Revisions start again when `cluster recover` rebuilds etcd."""
    before, after = tmp_path / "before", tmp_path / "after"
    before.write_bytes(encode_saved("c1", 900, Instant(5), ITEMS))
    after.write_bytes(encode_saved("c1", 7, Instant(6), [*ITEMS, Item(RECOVERIES_KEY, b"1", 1)]))
    restore_copy(before, tmp_path)
    restore_copy(after, tmp_path)
    with pytest.raises(StartupError, match="at least as recent as the backup"):
        restore_copy(before, tmp_path)
    reader = ControlReader(tmp_path / "cluster" / "control.sqlite")
    assert (reader.revision(), reader.get(RESTORED_KEY).value) == (7, b"6")
    reader.close()
