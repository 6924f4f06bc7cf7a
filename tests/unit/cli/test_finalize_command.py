"""The output and exit codes of `cluster finalize`."""

from __future__ import annotations

import pytest

from objstore.cli.cluster import connection
from objstore.cli.cluster.commands import finalize
from objstore.cluster.feature_level import Finalized
from objstore.model.startup import StartupError


@pytest.mark.parametrize(
    ("outcome", "words", "code", "text"),
    [
        (Finalized(2, 1), [], 0, "raised from 1 to 2"),
        (Finalized(2, 2), [], 0, "already 2"),
        (Finalized(2, 1), ["--json"], 0, '{"level":2,"previous":1}'),
        (StartupError("these nodes run an older version: a:1"), [], 2, "older version: a:1"),
    ],
)
def test_output(monkeypatch, capsys, outcome, words, code, text):
    def call_node(*_):
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    monkeypatch.setattr(connection, "call_node", call_node)
    assert finalize.main(words, standalone_mode=False) == code
    assert text in "".join(capsys.readouterr())
