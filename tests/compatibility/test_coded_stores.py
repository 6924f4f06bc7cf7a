"""Stores and backups that the release 901fdc7c wrote must open with the current code, with the features of level 4 intact.

`tests/samples/write_coded_stores.py` generates them. Clocks are set as in `test_stores.py`.
"""

from __future__ import annotations

import json

import pytest

from tests.compatibility.released import differences, sample_path
from tests.compatibility.test_service_stores import NOW, run, verify_integrity
from tests.compatibility.test_stores import read, verify_access, write_more
from tests.needs import require
from tests.samples import write_coded_stores as sample
from tests.samples.write_full_stores import deployment, state_of, unpack
from tests.tiers import extended, system_rows


def unpack_sample(name, folder):
    """Extract a sample, and return its `expected.json`."""
    unpack(sample_path(f"store-{name}.tar.xz", "901fdc7c"), folder)
    return json.loads((folder / "expected.json").read_text(encoding="utf-8"))


def verify_everything(store, expected):
    last = store.nodes[-1]
    state = state_of(store, last)
    assert list(differences(expected["state"], state)) == []
    assert state["contents"] == expected["state"]["contents"]
    assert list(differences(expected["warehouse"], sample.warehouse_of(store))) == []
    verify_access(store, last, expected)
    s3 = store.client(last)
    for key in (*sample.SIZES, *(f"encrypted/{name}" for name in sample.ENCRYPTED)):
        assert read(s3, "sizes", key) == sample.body_of(key.removeprefix("encrypted/")), key
    assert sample.replace_view(store, "SELECT 3")["current-version-id"] == 3


@pytest.mark.parametrize("name", system_rows(sample.NAMES, "six-drives", "coded-cluster"))
def test_released_store_keeps_its_objects_views_and_layout(name, tmp_path):
    if name == "coded-cluster":
        require("etcd")
    expected = unpack_sample(name, tmp_path)
    with deployment(name, tmp_path, NOW) as store:
        store.start_all(options=sample.OPTIONS)
        verify_everything(store, expected)
        write_more(store, expected)
        assert sample.schemes_of(store) == expected["schemes"]
        sample.fill_sizes(store.client(0, attempts=5))
        assert sample.schemes_of(store) == expected["schemes"]
        verify_integrity(store, is_cluster=name == "coded-cluster")


@pytest.mark.parametrize(
    "name", [*system_rows(("single", "coded-cluster"), "coded-cluster"), extended("six-drives")]
)
def test_released_incremental_backup_restores_its_objects_and_views(name, tmp_path):
    """The backup of a cluster becomes a store in one directory."""
    expected = unpack_sample(name, tmp_path / "sample")
    _, backup = sorted((tmp_path / "sample" / "backup").glob("20*"))
    target = "single" if name == "coded-cluster" else name
    with deployment(target, tmp_path / "restored", NOW) as store:
        for path in store.directories(0):
            path.mkdir(parents=True)
        run(store, "restore", backup, *(f"--to={path}" for path in store.directories(0)))
        store.start_all()
        verify_everything(store, expected)
