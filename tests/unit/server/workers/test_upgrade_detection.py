"""What tells a program that was replaced from one that was only touched."""

from __future__ import annotations

import os

from objstore.server.workers import upgrade_detection as program
from objstore.server.workers.upgrade_detection import installed, replacement


def test_only_other_content_is_another_program(tmp_path) -> None:
    """A wrong alarm would cost a server its workers, a missed one would let two versions work on one store."""
    module, compiled = tmp_path / "a" / "m.py", tmp_path / "a" / "__pycache__" / "m.pyc"
    compiled.parent.mkdir(parents=True)
    module.write_text("one")
    before = installed(tmp_path)
    compiled.write_text("new")
    os.utime(module, (1, 1))
    assert installed(tmp_path) == before
    module.write_text("two")
    assert installed(tmp_path) != before
    module.rename(tmp_path / "a" / "n.py")
    module.with_name("n.py").write_text("one")
    assert installed(tmp_path) != before


def test_what_has_replaced_the_program_is_named(monkeypatch) -> None:
    """Whoever reads the log sees which upgrade it was."""
    assert replacement() == ""
    own = program.running()
    for found, told in (
        (own._replace(version="9.1", code="x"), "objstore 9.1 instead of"),
        (own._replace(code="x"), "another build"),
        (own._replace(libraries=()), "another set of libraries"),
    ):
        monkeypatch.setattr(program, "installed", lambda found=found: found)
        assert told in replacement()
