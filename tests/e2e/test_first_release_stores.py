"""Stores that an earlier version wrote: they say less about themselves, and open whole all the same.

The samples are of the first released formats, with one to four and six directories. Each holds something of everything
(`tests/samples/write_stores.py`). Directories know no marks, and the second one of two has nothing but its identity and shards.
Empty directories are left out, as by many tools that copy.
"""

from __future__ import annotations

import json
from functools import partial
from itertools import combinations

import boto3
import pytest

from objstore.drive_management.startup.discovery import discover_directories
from objstore.drive_management.startup.plan import decide
from objstore.model.startup import StartupError
from objstore.testing import S3Server
from tests.kit.machines.old_stores import contents_then, unpack_store
from tests.samples.write_stores import LARGE, contents_of, go_on_with_upload
from tests.tiers import extended

pytestmark = pytest.mark.system

NEEDED = {1: 1, 3: 2, 4: 3, 6: 5}
"""So many of the directories are enough, whichever they are."""


@pytest.fixture
def store(tmp_path):
    """Return the directories of a store of so many."""
    return partial(unpack_store, tmp_path)


def opens(directories):
    try:
        decide(*discover_directories(directories))
    except StartupError:
        return False
    return True


@pytest.mark.parametrize("count", NEEDED)
def test_any_majority_opens_and_no_minority_does(store, count):
    """The control store and the catalogue of each directory say who belongs together."""
    directories = store(count)
    for size in range(1, count + 1):
        for named in combinations(directories, size):
            if size in {NEEDED[count] - 1, NEEDED[count], count}:
                assert opens(named) == (size >= NEEDED[count]), named


def test_of_two_directories_the_one_with_the_catalogue_opens(store):
    """The other one alone looks like a new store, and must not become one."""
    first, second = store(2)
    assert opens([second, first])
    assert opens([first])
    with pytest.raises(StartupError, match="catalog is in another directory") as refusal:
        decide(*discover_directories([second]))
    assert str(first) in refusal.value.next_step


@pytest.mark.parametrize(
    ("count", "left_out"), [(1, 0), (2, 0), (3, 1), extended(4, 0), extended(6, 1)]
)
def test_everything_is_as_it_was(store, count, left_out):
    """Every key, version, header, tag, checksum, byte and open upload; the directories in another order, one of them missing.

    The node gets the name that it did not have then.
    """
    directories = store(count)[left_out:]
    with S3Server(directories[::-1]) as server:
        client = boto3.client("s3", **server.client_arguments())
        assert contents_of(client) == json.loads(contents_then(count))
        go_on_with_upload(client)
        client.put_object(Bucket="versions", Key="k", Body=LARGE)
        client.delete_bucket(Bucket="empty")
        names = {(directory / "objstore-node.json").read_bytes() for directory in directories}
        assert len(names) == 1
        server.stop()
        server.start()
        assert client.get_object(Bucket="uploads", Key="open")["Body"].read().endswith(b"the end")
        assert client.get_object(Bucket="versions", Key="k")["Body"].read() == LARGE
