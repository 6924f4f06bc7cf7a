"""Writes that exist only in replica logs reach a store with a new layout.

The logs are replayed by `backup --one-copy`, or else by the restore of a backup of all drives onto another number of drives.
"""

from __future__ import annotations

import json
import shutil

import pytest

from objstore.metadata.sqlite.file import CATALOG_FILE_NAME
from tests.e2e.test_backup_unapplied import NEW, OLD, write_each_kind
from tests.kit.catalogues.tiny_stores import TinyServer
from tests.kit.catalogues.unapplied_writes import left_unapplied
from tests.kit.machines.backup_steps import FORMS
from tests.kit.machines.fork_server import run_program
from tests.kit.machines.layouts import TINY
from tests.kit.machines.mixed_cluster import CURRENT, node_environment
from tests.kit.machines.tuning import BUSY_MACHINE
from tests.kit.s3_twin.arena import quick_directory
from tests.samples.write_stores import contents_of

pytestmark = [pytest.mark.system, pytest.mark.parametrize("form", FORMS)]


@pytest.fixture
def home():
    with quick_directory() as folder:
        yield folder


@pytest.fixture
def server(home):
    with TinyServer([home / name for name in "abc"], buckets=["plain", "versioned"]) as running:
        client = running.client()
        client.put_object(Bucket="plain", Key="overwritten", Body=OLD)
        client.put_object(Bucket="plain", Key="deleted", Body=OLD)
        client.put_bucket_versioning(
            Bucket="versioned", VersioningConfiguration={"Status": "Enabled"}
        )
        yield running


def run(*words, code=0):
    done = run_program(words, node_environment(CURRENT), tuned=TINY | BUSY_MACHINE)
    assert done.returncode == code, done.stdout + done.stderr
    return done


def back_up(server, form, code=0):
    to = server.directories[0].with_name("backups")
    done = run("backup", *server.directories, f"--to={to}", "--json", *FORMS[form], code=code)
    return to / json.loads(done.stdout)["folder"]


def restored(backup, drives):
    """Restore and check a backup, and return the server for it."""
    places = [backup.parents[1] / f"restored-{number}" for number in range(drives)]
    run("restore", backup, *(f"--to={place}" for place in places))
    run("check", *places)
    return TinyServer(places)


def write_and_delete(client):
    """Return what clients read afterwards."""
    write_each_kind(client)
    client.put_object(Bucket="plain", Key="inline", Body=b"inline")
    client.delete_object(Bucket="plain", Key="deleted")
    client.delete_object(Bucket="versioned", Key="marker")
    return contents_of(client)


def read(client, key):
    return client.get_object(Bucket="plain", Key=key)["Body"].read()


@pytest.mark.parametrize("drives", [1, 4])
def test_every_kind_of_unapplied_write_is_restored(server, form, drives):
    with left_unapplied(server) as client:
        expected = write_and_delete(client)
    with restored(back_up(server, form), drives) as copy:
        client = copy.client()
        assert contents_of(client) == expected
        (upload,) = expected["plain"]["uploads"]
        parts = [{"PartNumber": 1, "ETag": upload["parts"][0]["ETag"]}]
        client.complete_multipart_upload(
            Bucket="plain",
            Key="open",
            UploadId=upload["UploadId"],
            MultipartUpload={"Parts": parts},
        )
        assert read(client, "open") == NEW


def test_a_write_that_a_minority_has_logged_is_whole_or_absent(server, form):
    with left_unapplied(server, logged_in=server.directories[2:]) as client:
        client.put_object(Bucket="plain", Key="overwritten", Body=NEW)
    with restored(back_up(server, form), 1) as copy:
        assert read(copy.client(), "overwritten") in (OLD, NEW)


def test_unapplied_writes_survive_a_missing_drive(server, form):
    """A backup of all drives is then incomplete, but it has all objects."""
    with left_unapplied(server) as client:
        expected = write_and_delete(client)
    shutil.rmtree(server.directories[0])
    with restored(back_up(server, form, code=int(form == "all-drives")), 1) as copy:
        assert contents_of(copy.client()) == expected


def replace_catalog(source, target):
    target.mkdir(exist_ok=True)
    for path in target.glob(f"{CATALOG_FILE_NAME}*"):
        path.unlink()
    for path in source.glob(f"{CATALOG_FILE_NAME}*"):
        shutil.copy(path, target)


def test_the_longer_log_of_an_earlier_epoch_loses(server, form, home):
    """The first drive has entries that the others never got. Those went on without it, under a new leader."""
    first = server.directories[0]
    server.stop()
    replace_catalog(first, home / "shared")
    with left_unapplied(server, logged_in=[first]) as client:
        for number in range(20):
            client.put_object(Bucket="plain", Key=f"never committed {number}", Body=b"")
    replace_catalog(first, home / "deposed")
    replace_catalog(home / "shared", first)
    with left_unapplied(server) as client:
        client.put_object(Bucket="plain", Key="overwritten", Body=NEW)
        expected = contents_of(client)
    assert [key for key, *_ in expected["plain"]["objects"]] == ["deleted", "overwritten"]
    replace_catalog(home / "deposed", first)
    with restored(back_up(server, form), 1) as copy:
        assert contents_of(copy.client()) == expected
