"""Every way to submit a catalog command passes the feature gate."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from objstore.cluster.control.store import CLUSTER_KEY
from objstore.cluster.feature_level import FeatureGate
from objstore.cluster.nodes import NODES, record_node
from objstore.metadata.state_machine.commands import UpdateAttributes
from objstore.model.errors import UpgradeIncomplete
from objstore.service.writes.gated_catalog import GatedCatalog

TAGS = (("a", "1"),)


def test_command_is_rejected_until_the_old_node_is_gone(run):
    async def story(world):
        bucket, gate = await world.bucket(), FeatureGate(world.control)
        await world.put(bucket, b"k", b"data", tags=TAGS)
        before = (await world.catalog.find(bucket, b"k")).version
        await world.control.put(CLUSTER_KEY, b"cluster")
        await record_node(world.control, "old", lambda record: replace(record, level=1))
        catalog = GatedCatalog(world.plain_catalog, gate)
        fields = {"op_id": world.ids.op(), "at": world.clock.now(), "key": b"k"}
        fields |= {"version_id": None, "acl": "public-read"}
        command = UpdateAttributes(bucket_id=bucket.bucket_id, **fields)
        for write in (
            catalog.submit(bucket, b"k", command),
            catalog.submit_to(0, command),
            catalog.submit_all(bucket, UpdateAttributes, **fields),
        ):
            with pytest.raises(UpgradeIncomplete):
                await write
        assert not hasattr(catalog, "submit_now")
        assert (await catalog.find(bucket, b"k")).version == before

        await world.control.delete(NODES + "old")
        await catalog.submit(bucket, b"k", command)
        assert (await catalog.find(bucket, b"k")).version == replace(before, acl="public-read")
        assert await gate.level() == 2

    run(story)


@pytest.mark.parametrize(("level", "command"), [(1, "SetTags"), (2, "UpdateAttributes")])
def test_tags_and_acl_use_the_command_of_the_current_level(run, monkeypatch, level, command):
    """Each change leaves the other attribute as it is, and neither raises the level."""

    async def story(world):
        bucket, submitted, submit = await world.bucket(), [], world.plain_catalog.submit
        await world.put(bucket, b"k", b"data", tags=TAGS)
        await world.control.put("level", b"%d" % level)

        async def record(bucket, key, command):
            submitted.append(type(command).__name__)
            return await submit(bucket, key, command)

        monkeypatch.setattr(world.plain_catalog, "submit", record)
        expected = (await world.catalog.find(bucket, b"k")).version
        for change in ({"acl": "public-read"}, {"tags": ()}, {"acl": ""}):
            await world.updater.update(world.call(bucket), expected, None, **change)
            expected = replace(expected, **change)
            assert (await world.catalog.find(bucket, b"k")).version == expected
        assert submitted == [command] * 3
        assert await FeatureGate(world.control).level() == level

    run(story)
