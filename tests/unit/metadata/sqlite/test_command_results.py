"""Stored command results: how long a retry is recognized, and the bound on memory."""

from __future__ import annotations

import pytest

from objstore.metadata.sqlite import command_results as results
from objstore.metadata.sqlite.command_results import OpResults
from objstore.metadata.sqlite.file import open_catalog_writer
from objstore.metadata.state_machine.commands import Deleted, Done
from objstore.metadata.state_machine.records import Refused
from objstore.model.instant import Instant
from objstore.model.names import PartitionId
from objstore.runtime.timeouts import Timeouts

PARTITION = PartitionId(3)


@pytest.fixture
def connection(tmp_path):
    """An empty catalog."""
    opened = open_catalog_writer(tmp_path / "catalog.sqlite")
    yield opened
    opened.close()


def op(number):
    return number.to_bytes(16, "big")


def write(table, index, numbers, at):
    for number in numbers:
        table.stage(op(number), Deleted(found=True, is_delete_marker=False, version_id=str(number)))
    table.write(index, Instant(at))
    table.flush()


def test_stored_command_results_survive_a_restart(connection):
    """A gateway may retry after the leader has restarted (trap T7). Rejections are results too."""
    table = OpResults(connection, PARTITION)
    table.stage(op(1), Done())
    table.stage(op(2), Refused("NoSuchKey", "", {"key": "k"}))
    table.write(7, Instant(0))
    assert table.find(op(1)) == Done()  # still buffered
    table.flush()
    for opened in (table, OpResults(connection, PARTITION)):
        assert opened.find(op(1)) == Done()
        assert opened.find(op(2)) == Refused("NoSuchKey", "", {"key": "k"})
        assert opened.find(op(3)) is None
    assert OpResults(connection, PartitionId(4)).find(op(1)) is None


def test_expired_results_are_pruned_except_for_the_most_recent_ones(connection, monkeypatch):
    """Age is measured between command times; the newest stay however old they are."""
    monkeypatch.setattr(results, "RECENT_COUNT", 4)
    table = OpResults(connection, PARTITION)
    write(table, 1, range(3), at=0)
    write(table, 2, range(10, 13), at=1_000)
    write(table, 3, range(20, 23), at=results.RETENTION_MS + 500)
    assert table.find(op(0)) is not None
    write(table, 4, range(30, 33), at=results.RETENTION_MS + 1_500)
    assert table.find(op(0)) is None
    assert table.find(op(10)) is not None
    assert connection.execute('SELECT min("index") FROM results').get == 2


def test_stored_result_of_a_slow_upload_is_not_expired_based_on_the_time_the_upload_started(
    connection, monkeypatch
):
    """Its command has the time of its first byte. If it expired early, a retry would overwrite later writes."""
    monkeypatch.setattr(results, "RECENT_COUNT", 2)
    table = OpResults(connection, PARTITION)
    write(table, 1, [1], at=0)
    for index in range(2, 9):
        write(table, index, range(index * 10, index * 10 + 3), at=results.RETENTION_MS * 5 + index)
    assert table.find(op(1)) is not None


def test_command_results_are_retained_for_longer_than_the_retry_timeout():
    """The highest measured rate is 11,000 writes per second."""
    assert 1_000 * (Timeouts().retry_s + 5) <= results.RETENTION_MS
    assert 30_000 * Timeouts().retry_s <= results.RETAINED_COUNT_MAX


def test_number_of_stored_command_results_is_bounded(connection, monkeypatch):
    """If the clock is set back, no result ever expires by age."""
    monkeypatch.setattr(results, "RECENT_COUNT", 2)
    monkeypatch.setattr(results, "RETAINED_COUNT_MAX", 10)
    table = OpResults(connection, PARTITION)
    for index in range(1, 20):
        write(table, index, range(index * 100, index * 100 + 3), at=index)
    assert connection.execute("SELECT count(*) FROM results").get <= 4
    assert table.find(op(1900)) is not None
    assert len(table._entry_of) <= 12
