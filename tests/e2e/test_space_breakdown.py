"""Where the space goes: the figures of the admin API and of `status`, against the data directories."""

from __future__ import annotations

import json
import os
import subprocess

import pytest

from objstore.model.limits import MIB
from tests.kit.machines.layouts import TINY
from tests.kit.machines.mixed_cluster import CURRENT, MixedCluster
from tests.kit.s3_twin.arena import quick_directory
from tests.kit.waiting import wait_until

pytestmark = pytest.mark.system

KINDS = ("current_bytes", "noncurrent_bytes", "retained_bytes", "upload_bytes")


def disk_usage(store):
    directories = [path for node in store.nodes for path in store.directories(node)]
    done = subprocess.run(["du", "-csB1", *directories], capture_output=True, check=False)
    return int(done.stdout.split()[-2])


def check(store, contents, *, trash, overhead):
    """Wait for these sizes, in MiB before redundancy. `overhead` is the redundancy of each byte."""

    def is_right():
        found = store.admin(0, "capacity")["breakdown"]
        expected = {
            "total_bytes": disk_usage(store),
            "trash_bytes": trash * (1 + overhead) * MIB,
            "redundancy_bytes": sum(contents) * overhead * MIB,
            "saved_bytes": 0,
        }
        measured = {name: found[name] for name in expected}
        is_complete = found["available_bytes"] and not found["is_partial"]
        return is_complete and measured == pytest.approx(expected, abs=3 * MIB) and found

    found = wait_until(is_right, "figures that match the directories")
    logical = [found["contents"][kind] for kind in KINDS]
    assert (logical, found["contents"]["is_estimate"]) == ([n * MIB for n in contents], False)
    parts = [found[f"{name}_bytes"] for name in ("redundancy", "trash", "other")]
    assert sum(logical + parts) - found["saved_bytes"] == found["total_bytes"]


@pytest.mark.parametrize(("nodes", "drives"), [(1, 1), (1, 4), (3, 1)])
def test_the_parts_add_up_to_the_size_of_the_directories(nodes, drives):
    with (
        quick_directory() as folder,
        MixedCluster(folder, nodes=nodes, drives=drives, tuned=TINY) as store,
    ):
        store.start_all()
        s3 = store.client(0, attempts=5)
        for name in ("plain", "versioned", "window"):
            s3.create_bucket(Bucket=name)
        data, parity = map(int, store.admin(0, "cluster")["scheme"].split("+"))
        s3.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
        url = ("--url", store.url(0))
        assert store.run(CURRENT, "pitr", "window", "window", "7d", *url).returncode == 0
        for bucket, size in (("plain", 12), ("versioned", 10), ("versioned", 4), ("window", 8)):
            s3.put_object(Bucket=bucket, Key="k", Body=os.urandom(size * MIB))
        upload = s3.create_multipart_upload(Bucket="plain", Key="u")["UploadId"]
        s3.upload_part(Bucket="plain", Key="u", UploadId=upload, PartNumber=1, Body=bytes(6 * MIB))
        check(store, (24, 10, 0, 6), trash=0, overhead=parity / data)

        for bucket in ("plain", "window"):
            s3.delete_object(Bucket=bucket, Key="k")
        check(store, (4, 10, 8, 6), trash=12, overhead=parity / data)

        capacity = store.admin(0, "capacity")
        room = capacity["breakdown"]["available_bytes"] - capacity["usable_free"][-1]["free_bytes"]
        assert room == pytest.approx(12 * MIB, abs=3 * MIB), "the trash counts as free"

        store.stop(*store.nodes)
        store.start_all()
        check(store, (4, 10, 8, 6), trash=12, overhead=parity / data)
        status = json.loads(store.run(CURRENT, "status", "--json", *url).stdout)
        assert status["breakdown"]["contents"]["noncurrent_bytes"] == 10 * MIB
        if nodes == 1:
            assert "  trash  " in store.run(CURRENT, "status", *url).stdout
            return
        assert "  trash  " in store.cluster_command(1, "status").stdout
        store.kill(2)
        wait_until(
            lambda: "Space used: at least" in store.cluster_command(0, "status").stdout,
            "that the lost node makes the figures partial",
        )


def test_an_offline_drive_has_the_cause_of_its_present_state():
    with quick_directory() as folder, MixedCluster(folder, nodes=1, drives=4, tuned=TINY) as store:
        store.start_all()
        lost = store.directories(0)[2]

        def wait_for(text):
            wait_until(lambda: text in store.admin(0, "cluster")["drives"][2]["cause"], text)

        lost.rename(folder / "pulled")
        wait_for("directory is missing")
        lost.mkdir()
        wait_for("mount an empty filesystem here")
        status = store.run(CURRENT, "status", "--url", store.url(0)).stdout
        assert "OFFLINE: directory was replaced" in status
        assert "Space used: at least" in status
        lost.rmdir()
        wait_for("directory is missing")
        store.restart(0)  # This creates the directory again.
        wait_for("its drive is not there")
