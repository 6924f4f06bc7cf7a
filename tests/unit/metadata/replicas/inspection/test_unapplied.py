"""Unapplied commands of the rebalancer and the repairer change where the next leader looks for shards."""

from __future__ import annotations

from msgspec.structs import replace

from objstore.metadata.replicas.inspection.unapplied import UnappliedWrites
from objstore.metadata.state_machine.commands import MergeVersion, MoveShards, ReplaceExtent
from objstore.model.merge import Provenance
from objstore.model.objects import Extent, Misplaced, Scheme
from tests.kit.catalogues.commands import CommandKit

OLD = Extent(b"o" * 24, 0, 10, 4096, Scheme(1, 2), 1)
TARGET = {
    "op_id": bytes(16),
    "at": 1,
    "bucket_id": bytes(16),
    "key": b"key",
    "version_id": None,
    "upload_id": None,
    "data_id": OLD.data_id,
    "part": 0,
}


def test_logged_but_unapplied_shard_move_keeps_both_shard_locations_referenced():
    """The entry may or may not be committed, so a backup needs the shards in both places."""
    misplaced = (Misplaced(0, 1, "handoff"),)
    writes = UnappliedWrites()
    writes.add([MoveShards(**TARGET, misplaced=misplaced, ring_version=2)], ())
    moved = replace(OLD, misplaced=misplaced, ring_version=2)
    assert list(writes.with_applied([OLD])) == [OLD, moved]


def test_loss_of_a_rewritten_extent_is_traced_to_the_old_extent_while_the_rewrite_is_unapplied():
    """No row names the new extent yet."""
    new = replace(OLD, data_id=b"n" * 24)
    writes = UnappliedWrites()
    writes.add([ReplaceExtent(**TARGET, extent=new)], ())
    assert list(writes.with_applied([OLD])) == [new, OLD]
    assert OLD.data_id in writes.resolve({new.data_id})[1]


def test_loss_of_an_unapplied_import_names_its_version_while_versioning_is_suspended():
    """An imported version keeps its ID in every versioning state."""
    kit = CommandKit(bytes(16))
    version = kit.put_extent(b"key", 10).version
    writes = UnappliedWrites()
    writes.add([kit.make(MergeVersion, version=version)], ())
    (owner,) = writes.resolve({version.body.extent.data_id})[0]
    assert owner.version_id == version.version_id


def test_loss_of_an_unapplied_multipart_import_names_the_version_id_of_its_source():
    kit = CommandKit(bytes(16))
    upload = kit.create_upload(b"key").upload
    put = kit.put_part(upload, 1, 10)
    end = kit.complete(upload, [put.part], provenance=Provenance("from-source", 1))
    writes = UnappliedWrites()
    writes.add([put, end], [kit.bucket_id])
    (owner,) = writes.resolve({put.part.body.extent.data_id})[0]
    assert owner.version_id == "from-source"
