"""Detection and storage of fields that belong to a feature."""

from __future__ import annotations

import msgspec
import pytest

from objstore.model import features
from objstore.model.errors import UnknownFormat
from objstore.model.features import Feature, required_feature
from objstore.model.versioned import RecordCodec

SECOND = Feature("second", 2, ("Record.lock", "Change"))
THIRD = Feature("third", 3, ("Record.key",))


class Released(msgspec.Struct, frozen=True, array_like=True):
    name: str
    tags: tuple[str, ...] = ()


class Record(Released, frozen=True, array_like=True):
    lock: str = ""
    key: bytes | None = None


class Change(msgspec.Struct, frozen=True, array_like=True, tag=True):
    record: Record


@pytest.fixture(autouse=True)
def table(monkeypatch):
    monkeypatch.setattr(features, "FEATURES", (SECOND, THIRD))


@pytest.mark.parametrize(
    ("value", "feature"),
    [
        (Record("a", ("tag",)), None),
        (Record("a", lock="on"), SECOND),
        (Record("a", lock="on", key=b""), THIRD),
        (Change(Record("a")), SECOND),
        (Change(Record("a", key=b"k")), THIRD),
    ],
)
def test_highest_feature_in_use_is_required(value, feature):
    assert required_feature(value) == feature


def test_record_without_features_has_the_released_bytes():
    """Replicas of different releases compare their rows."""
    data = RecordCodec(Record, version=1).encode(Record("a"))
    assert data == RecordCodec(Released, version=1).encode(Released("a"))
    assert RecordCodec(Record, version=1).decode(data) == Record("a")


@pytest.mark.parametrize(
    ("record", "version"), [(Record("a", lock="on"), 2), (Record("a", key=b""), 3)]
)
def test_older_release_rejects_a_record_instead_of_dropping_its_field(record, version):
    codec = RecordCodec(Record, version=1)
    data = codec.encode(record)
    assert (data[0], codec.decode(data)) == (version, record)
    with pytest.raises(UnknownFormat):
        RecordCodec(Released, version=1).decode(data)
