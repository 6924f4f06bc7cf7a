"""The warning that the source will not fit into the destination."""

from __future__ import annotations

import json
import shutil

import pytest

from objstore.importer.journal import open_journal
from objstore.importer.records import NULL, Version
from objstore.testing import S3Server
from objstore.testing.raw_client import RawCall, RawClient
from tests.kit.waiting import wait_until


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """Four directories on one filesystem: 2+2 for large objects."""
    root = tmp_path_factory.mktemp("store")
    with S3Server([root / name for name in "abcd"]) as running:
        with RawClient.of(running) as client:

            def usable_free():
                response = client.send(client.signed(RawCall("GET", "/_/api/v1/capacity")))
                return json.loads(response.body)["usable_free"]

            wait_until(usable_free, "the first measurement of the drives")
        yield running


@pytest.mark.parametrize(("share_of_free", "is_warned"), [(0.2, False), (0.8, True)])
def test_the_warning_counts_redundancy(run_import, tmp_path, share_of_free, is_warned):
    source = tmp_path / "source"
    source.mkdir()
    with (source / "sparse").open("wb") as file:
        file.truncate(int(share_of_free * shutil.disk_usage(tmp_path).free))
    outcome = run_import(source, "--dry-run")
    assert (outcome.code, outcome.summary["warnings"]) == (0, is_warned), outcome.output
    assert ("will not fit" in outcome.output) == is_warned
    assert ("objstore-node capacity" in outcome.output) == is_warned


def test_versions_that_the_destination_has_need_no_space(tmp_path):
    def version(key, size, version_id=NULL, etag="e"):
        return Version(key, version_id, 1, size, etag, is_marker=False, source_id=version_id)

    listed = [
        version(b"new", 1),
        version(b"same", 2),
        version(b"grown", 4),
        version(b"history", 8, "v1"),
        version(b"history", 16, "v2"),
        version(b"now-versioned", 32),
        version(b"large", 1000),
    ]
    present = [
        version(b"same", 2),
        version(b"grown", 3, etag="old"),
        version(b"history", 8, "v1"),
        version(b"now-versioned", 32, "v3"),
    ]
    with open_journal(tmp_path / "journal.db", "subject") as journal:
        journal.add_listing("listed", "box", listed)
        journal.add_listing("present", "box", present)
        journal.queue_changed("box", has_listing=True, everything=False)
        assert (journal.missing_bytes(0, 999), journal.missing_bytes(999, 1000)) == (21, 1000)
