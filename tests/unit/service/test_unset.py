"""Settings that the store does not keep, over a real catalogue."""

from __future__ import annotations

import pytest

from objstore.model.errors import (
    NoSuchConfiguration,
    NoSuchWebsiteConfiguration,
)
from objstore.s3.inputs import UnsetSettingInput
from objstore.service.unset import UnsetService


def test_reads_and_removals_of_nothing(run):
    """A removal of what never was is done; what has an id is missed (s3 rules 6.1, 6.1.1)."""

    async def story(world):
        bucket = await world.bucket()
        service, call = UnsetService(world.catalog), world.call(bucket)

        def asked(operation):
            return UnsetSettingInput(bucket.name, operation)

        with pytest.raises(NoSuchWebsiteConfiguration) as caught:
            await service.get_unset_setting(call, asked("GetBucketWebsite"))
        assert caught.value.detail == {"bucket_name": bucket.name}
        assert await service.delete_unset_setting(call, asked("DeleteBucketWebsite"))
        output = await service.get_unset_setting(call, asked("GetBucketLogging"))
        assert output.operation == "GetBucketLogging"
        with pytest.raises(NoSuchConfiguration):
            await service.delete_unset_setting(call, asked("DeleteBucketMetricsConfiguration"))

    run(story)
