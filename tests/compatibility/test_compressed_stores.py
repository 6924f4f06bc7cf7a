"""Stores and backups that the release a60ea06e wrote must open with the current code, with the features of level 5 intact.

`tests/samples/write_compressed_stores.py` generates them. Clocks are set as in `test_stores.py`.
"""

from __future__ import annotations

import json
from collections import Counter

import pytest

from objstore.metadata.state_machine.records import PART_CODEC, VERSION_CODEC
from tests.compatibility.released import differences, sample_path
from tests.compatibility.test_coded_stores import verify_everything
from tests.compatibility.test_service_stores import NOW, run, verify_integrity
from tests.compatibility.test_stores import read, write_more
from tests.kit.machines.corruptions import catalog_rows
from tests.kit.waiting import wait_until
from tests.needs import require
from tests.samples import write_compressed_stores as sample
from tests.samples.write_coded_stores import OPTIONS, schemes_of
from tests.samples.write_full_stores import deployment, unpack
from tests.tiers import extended


def unpack_sample(name, folder):
    """Extract a sample, and return its `expected.json`."""
    unpack(sample_path(f"store-{name}.tar.xz", "a60ea06e"), folder)
    return json.loads((folder / "expected.json").read_text(encoding="utf-8"))


def verify_compression(store, expected):
    """The stored setting also applies to a new object."""
    assert list(differences(expected["compression"], sample.compression_of(store))) == []
    assert list(differences(expected["savings"], sample.savings_of(store))) == []
    s3 = store.client(store.nodes[-1], attempts=5)
    assert {key: read(s3, sample.BUCKET, key) for key in sample.OBJECTS} == sample.OBJECTS
    body = sample.OBJECTS["upload/medium"]
    across_frames = {"Key": "encrypted/medium", "Range": "bytes=260000-269999"}
    found = s3.get_object(Bucket=sample.BUCKET, **across_frames)["Body"].read()
    assert found == body[260_000:270_000]
    s3.put_object(Bucket=sample.BUCKET, Key="new", Body=body)
    assert read(s3, sample.BUCKET, "new") == body
    assert sample.savings_of(store)["saved_bytes"] > expected["savings"]["saved_bytes"]


def verify_rate_limits(store):
    limits = sorted(store.admin(0, "rate-limits")["limits"], key=lambda limit: limit["kind"])
    assert list(differences(sample.RATE_LIMITS, limits)) == []


@pytest.mark.parametrize("name", sample.NAMES)
def test_sample_has_five_catalog_replicas_of_each_compressed_object(name, tmp_path):
    """It reads the files as the release left them, before a server could convert them."""
    unpack_sample(name, tmp_path)
    replicas, parts = Counter(), Counter()
    for directory in tmp_path.glob("node-*/drive-*"):
        for row in catalog_rows(directory):
            if row.table == "parts":
                if PART_CODEC.decode(row.values["record"]).compression:
                    parts[row.name] += 1
            elif VERSION_CODEC.decode(row.values["record"]).compression:
                replicas[row.values["key"].decode()] += 1
    assert replicas == {key: 5 for key in sample.OBJECTS if not key.startswith("multipart/")}
    assert [*parts.values()] == [5] * (len(sample.OBJECTS) - len(replicas))


@pytest.mark.system
@pytest.mark.parametrize("name", ["six-drives", extended("six-drive-cluster")])
def test_released_store_keeps_its_drive_tolerance_compression_and_rate_limits(name, tmp_path):
    if is_cluster := name == "six-drive-cluster":
        require("etcd")
    expected = unpack_sample(name, tmp_path)
    with deployment(name, tmp_path, NOW) as store:
        store.start_all(options=OPTIONS)
        verify_everything(store, expected)
        verify_compression(store, expected)
        verify_rate_limits(store)
        write_more(store, expected)
        assert schemes_of(store) == expected["schemes"]
        wait_until(
            lambda: store.admin(0, "tolerance")["writes"]["drives"]["count"] == 2,
            "a tolerance of two drives",
            every_s=0.5,
        )
        verify_integrity(store, is_cluster=is_cluster)


@pytest.mark.parametrize("name", [*map(extended, sample.NAMES)])
def test_released_backup_restores_its_compression_and_rate_limits(name, tmp_path):
    """The backup of a cluster becomes a store in one directory. CI restores this format in `test_coded_stores.py`."""
    expected = unpack_sample(name, tmp_path / "sample")
    _, backup = sorted((tmp_path / "sample" / "backup").glob("20*"))
    target = "single" if name == "six-drive-cluster" else name
    with deployment(target, tmp_path / "restored", NOW) as store:
        for path in store.directories(0):
            path.mkdir(parents=True)
        run(store, "restore", backup, *(f"--to={path}" for path in store.directories(0)))
        store.start_all()
        verify_everything(store, expected)
        verify_compression(store, expected)
        verify_rate_limits(store)
