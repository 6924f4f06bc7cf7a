"""Why a start was refused, in words."""

from __future__ import annotations

from objstore.cli.errors import print_startup_error
from objstore.model.startup import EXIT_STARTUP_ERROR, StartupError


def test_the_reason_is_told_in_a_folder_that_is_gone(tmp_path, monkeypatch, capsys):
    """A terminal stands in one after a checkout was made anew; the reason must not end in a traceback."""
    monkeypatch.chdir(tmp_path)
    tmp_path.rmdir()
    monkeypatch.setenv("PATH", "")
    refusal = StartupError("no key", next_step="see `objstore-node serve --help`")
    assert print_startup_error(refusal, "cannot start:") == EXIT_STARTUP_ERROR
    assert "  - no key\nNext step: see `" in capsys.readouterr().err
