"""The commands that lose data name the loss on a terminal, and never ask through a pipe."""

from __future__ import annotations

import os
import sys
from contextlib import ExitStack

import pytest

from objstore.cli.main import cli


@pytest.fixture
def typed(command, http_server, monkeypatch, capsys):
    """Run a command whose input is a pseudoterminal or a pipe. Return its exit code and its standard error."""

    def run(line, answer, *, is_terminal=True):
        keyboard, source = os.openpty() if is_terminal else reversed(os.pipe())
        with ExitStack() as stack, monkeypatch.context() as patch:
            stack.callback(os.close, keyboard)
            os.write(keyboard, answer.encode())
            patch.setattr(sys, "stdin", stack.enter_context(os.fdopen(source)))
            patch.setattr(sys.stderr, "isatty", lambda: True)
            patch.setattr("objstore.cli.confirmation._is_run_by_script", lambda: False)
            code = cli.main(
                [*line.split(), "--url", http_server.endpoint_url], standalone_mode=False
            )
        return code, capsys.readouterr().err

    return run


@pytest.fixture
def bucket(command, http_server, name):
    """A bucket with a window, a schedule, and a snapshot that keeps a deleted object."""
    s3 = http_server.client()
    s3.create_bucket(Bucket=name)
    s3.put_object(Bucket=name, Key="cat", Body=b"meow")
    for line in (
        "pitr window {} 7d",
        "snapshot add {} s",
        "snapshot schedule set {} h --every 1d --keep 3",
    ):
        assert command(line.format(name)).return_value == 0
    s3.delete_object(Bucket=name, Key="cat")
    return name


LOSSES = {
    "snapshot remove {} s": "Snapshot s of",
    "snapshot schedule set {} h --every 1d --keep 2": "but the newest 2",
    "snapshot restore {} s --allow-data-loss": "overwrites or deletes",
    "pitr restore {} --at 1s --allow-data-loss": "overwrites or deletes",
    "pitr window {} 1h": "more than 1h ago",
    "pitr window {} off": "holds 1 version (4 B)",
    "target skip hook {} cat": "never receive",
    "scrub dismiss {} cat": "stay unreadable",
    "clock --accept": "permanently delete",
}


def test_a_declined_question_changes_nothing(typed, command, bucket):
    for line, loss in LOSSES.items():
        code, text = typed(line.format(bucket), "n\n")
        assert (code, loss in text, "Nothing was changed." in text) == (2, True, True), line
    assert "Restore window: 7d" in command(f"pitr window {bucket}").stdout
    assert "keep 3" in command(f"snapshot schedule list {bucket}").stdout
    assert command(f"snapshot diff {bucket} s").stdout == "deleted  cat\n"
    assert typed(f"snapshot remove {bucket} s", "y\n")[0] == 0
    assert "NoSuchSnapshot" in command(f"snapshot diff {bucket} s").stderr


def test_harmless_forms_and_pipes_are_not_asked(typed, bucket):
    harmless = (
        "pitr window {} 8d",
        "pitr window {}",
        "clock",
        "tolerance 1",
        "pitr window {} 7d --yes",
    )
    harmless += (
        "snapshot restore {} s --allow-data-loss --dry-run",
        "snapshot schedule set {} h --every 1d --keep 4",
    )
    for line in (*harmless, "pitr window {} off", "snapshot remove {} s"):
        code, text = typed(line.format(bucket), "n\n", is_terminal=line in harmless)
        assert (code, "Continue?" in text) == (0, False), line
