"""A backup of a real cluster holds one moment, although clients write to all partitions meanwhile."""

from __future__ import annotations

import asyncio
import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from objstore.backup.creating.cluster import create_cluster_backup
from objstore.backup.creating.folder import Request
from objstore.backup.restoring.restore import restore_backup
from objstore.cli.cluster.discovery import find_cluster
from objstore.metadata.cluster_catalog.backup_export import CUT, HOLD
from objstore.model.errors import Unavailable
from tests.kit.catalogues.tiny_stores import TinyServer
from tests.kit.machines.layouts import TINY
from tests.kit.machines.mixed_cluster import MixedCluster
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until
from tests.needs import require

pytestmark = [pytest.mark.system, pytest.mark.usefixtures("tiny_layout")]

BUCKETS = ("plain", "versioned")


def write_in_order(client, acknowledged, is_over):
    """Write numbered keys to both buckets in turn. Each write begins after the one before it has ended."""
    for number in itertools.takewhile(lambda _: not is_over.is_set(), itertools.count()):
        key = str(number // 8)  # A key of the versioned bucket gets several versions.
        client.put_object(Bucket="versioned", Key=key, Body=bytes(number))
        client.put_object(Bucket="plain", Key=str(number), Body=b"")
        acknowledged.append(number)


async def abandon_a_cut(source, write):
    """Hold the writes of all nodes, as a backup does that is then killed."""
    async with source.connect():
        nodes = source._reachable()
        assert len((await HOLD.broadcast(nodes, "abandoned")).responses) == len(nodes) == 3
        await asyncio.to_thread(write)
        return (await CUT.broadcast(nodes, "abandoned")).errors.values()


def test_a_backup_under_load_has_every_write_up_to_one_moment_and_no_later_one(monkeypatch):
    require("etcd")
    broadcast = CUT.broadcast

    async def one_node_after_the_other(nodes, cut):
        """Without the hold, the client would write between the cuts of the nodes."""
        results = await broadcast([], cut)
        for node in nodes:
            responses, errors = await broadcast([node], cut)
            results.responses.update(responses)
            results.errors.update(errors)
            await asyncio.sleep(0.05)
        return results

    with quick_directory() as folder:
        with (
            MixedCluster(folder / "cluster", tuned=TINY) as cluster,
            ThreadPoolExecutor() as threads,
        ):
            cluster.start_all()
            client, given = cluster.client(0, attempts=5), cluster.peer_settings(0)
            for bucket in BUCKETS:
                client.create_bucket(Bucket=bucket)
            enabled = {"Status": "Enabled"}
            client.put_bucket_versioning(Bucket="versioned", VersioningConfiguration=enabled)
            errors = asyncio.run(
                abandon_a_cut(
                    find_cluster(given, {}, None),
                    lambda: client.put_object(Bucket="plain", Key="0", Body=b""),
                )
            )
            assert any(isinstance(error, Unavailable) for error in errors)
            monkeypatch.setattr(CUT, "broadcast", one_node_after_the_other)
            acknowledged, is_over = [], threading.Event()
            writer = threads.submit(write_in_order, client, acknowledged, is_over)
            try:
                before = wait_until(lambda: len(acknowledged), accept=lambda count: count > 20)
                made = create_cluster_backup(
                    find_cluster(given, {}, None), Request(folder / "backups")
                )
            finally:
                is_over.set()
            writer.result()
        assert (made.manifest.is_complete, made.manifest.is_one_moment) == (True, True)
        restore_backup(made.folder, [folder / "restored"])
        with TinyServer([folder / "restored"]) as server:
            client = server.client()
            keys = [int(one["Key"]) for one in client.list_objects_v2(Bucket="plain")["Contents"]]
            versions = client.list_object_versions(Bucket="versioned")["Versions"]
    assert sorted(keys) == list(range(len(keys)))
    assert sorted(one["Size"] for one in versions) == list(range(len(versions)))
    assert before <= len(keys) <= len(versions) <= len(keys) + 1
