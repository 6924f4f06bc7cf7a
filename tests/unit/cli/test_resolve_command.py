"""The output and exit codes of `objstore-node cluster resolve`."""

from __future__ import annotations

import pytest
from click.testing import CliRunner

from objstore.cli.cluster import connection
from objstore.cli.cluster.commands import resolve
from objstore.etcd.recovery.rollback_repair import Resolution


@pytest.mark.parametrize(
    ("words", "conflicts", "exit_code", "text"),
    [
        ([], [], 0, "no conflicts"),
        ([], ["buckets/a"], 1, "  buckets/a\nChoose a version"),
        (["--json"], ["buckets/a"], 1, '"conflicts":["buckets/a"]'),
        (["--keep", "etcd"], ["rings/data/00000002"], 0, "restart all nodes"),
    ],
)
def test_conflicts_are_listed_or_decided(monkeypatch, words, conflicts, exit_code, text):
    def respond(_given, _environ, _config, _method, keep):
        return Resolution(conflicts, is_resolved=keep is not None)

    monkeypatch.setattr(connection, "call_node", respond)
    result = CliRunner().invoke(resolve, words, standalone_mode=False)
    assert result.return_value == exit_code
    assert text in result.output
