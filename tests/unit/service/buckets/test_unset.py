"""Settings that the store does not keep, over a real catalogue."""

from __future__ import annotations

import pytest

from objstore.model.errors import (
    NoSuchConfiguration,
)
from objstore.s3.inputs import UnsetSettingInput
from objstore.service.buckets.unset import UnsetService


def test_reads_and_removals_of_nothing(run):
    """A configuration with an ID is reported as missing (s3 rules 6.1, 6.1.1)."""

    async def story(world):
        bucket = await world.bucket()
        service, call = UnsetService(world.catalog), world.call(bucket)

        def asked(operation):
            return UnsetSettingInput(bucket.name, operation)

        with pytest.raises(NoSuchConfiguration) as caught:
            await service.get_unset_setting(call, asked("GetBucketMetricsConfiguration"))
        assert caught.value.detail == {"bucket_name": bucket.name}
        output = await service.get_unset_setting(call, asked("ListBucketMetricsConfigurations"))
        assert output.operation == "ListBucketMetricsConfigurations"
        with pytest.raises(NoSuchConfiguration):
            await service.delete_unset_setting(call, asked("DeleteBucketMetricsConfiguration"))

    run(story)
