"""What is refused before its bytes are read, and what is left to the commit."""

from __future__ import annotations

import msgspec
import pytest

from objstore.model.errors import QuotaExceeded
from objstore.model.names import ObjectKey
from objstore.model.objects import Quota, Versioning
from objstore.service.quotas.bucket_quota import judge_room

KEY = ObjectKey(b"k")


@pytest.mark.parametrize("versioning", [Versioning.UNSET, Versioning.ENABLED])
def test_room_is_judged_with_what_is_replaced(run, versioning):
    """An object that takes the place of a large one fits where a new one does not; a version takes nobody's place."""

    async def story(world):
        bucket = await world.bucket(versioning=versioning)
        await world.put(bucket, b"k", b"12345678")
        bucket = msgspec.structs.replace(bucket, quota=Quota(bytes_max=10))
        await judge_room(world.catalog, bucket, ObjectKey(b"new"), 2)
        await judge_room(world.catalog, bucket, KEY, None)
        with pytest.raises(QuotaExceeded):
            await judge_room(world.catalog, bucket, ObjectKey(b"new"), 3)
        if versioning is Versioning.ENABLED:
            with pytest.raises(QuotaExceeded):
                await judge_room(world.catalog, bucket, KEY, 10)
        else:
            await judge_room(world.catalog, bucket, KEY, 10)

    run(story)
