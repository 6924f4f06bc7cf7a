"""Lists of access: what is taken, and what a bucket without them answers."""

from __future__ import annotations

import pytest

from objstore.model.errors import AccessControlListNotSupported, NoSuchKey
from objstore.model.names import ObjectKey
from objstore.model.objects import Versioning
from objstore.s3.inputs import AclInput, ObjectInput
from objstore.service.objects.acl import AclService


def test_lists_of_access_are_those_of_the_owner(run):
    """Nothing but what is in force is taken, for an object that is there (s3 rule 4.18.1)."""

    async def story(world):
        bucket = await world.bucket(versioning=Versioning.ENABLED)
        service = AclService(world.registry, world.catalog, world.updater)
        call = world.call(bucket)
        key = ObjectKey(b"k")
        own = ((bucket.owner, "FULL_CONTROL"),)
        with pytest.raises(NoSuchKey):
            await service.get_object_acl(call, ObjectInput(bucket.name, key))
        with pytest.raises(NoSuchKey):
            await service.put_object_acl(call, AclInput(bucket.name, key, grants=own))
        version = (await world.put(bucket, b"k", b"v")).version_id
        shown = await service.get_object_acl(call, ObjectInput(bucket.name, key, version))
        assert (shown.owner, shown.version_id) == (bucket.owner, version)
        for grants in (None, own):
            done = await service.put_object_acl(call, AclInput(bucket.name, key, grants=grants))
            assert done.version_id == version
            await service.put_bucket_acl(call, AclInput(bucket.name, grants=grants))
        other = ("b" * 64, "READ")
        for grants in ((), (other,), (*own, other)):
            with pytest.raises(AccessControlListNotSupported):
                await service.put_object_acl(call, AclInput(bucket.name, key, grants=grants))
            with pytest.raises(AccessControlListNotSupported):
                await service.put_bucket_acl(call, AclInput(bucket.name, grants=grants))

    run(story)
