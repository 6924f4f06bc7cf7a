"""An irreversible command asks a person at a terminal, and never a script."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

PROGRAM = """
import click
from objstore.cli.confirmation import confirm, yes_option

@click.command()
@click.argument("name")
@yes_option
def remove(name):
    confirm("This deletes it.")
    click.echo("Deleted.")

remove()
"""


def on_terminal(directory, command, typed):
    """Run a command with a new controlling terminal, and return its exit code and output."""
    (directory / "remove.py").write_text(PROGRAM)
    (directory / "job.sh").write_text(f"{sys.executable} remove.py photos\nexit $?\n")
    keyboard, terminal = os.openpty()
    with os.fdopen(keyboard, "r+b", buffering=0) as screen:
        screen.write(typed)
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), terminal)
        code = subprocess.call(
            ["setsid", "--ctty", "--wait", *command], cwd=directory, timeout=30, **streams
        )
        os.write(terminal, b"END")
        output = b""
        while not output.endswith(b"END"):
            output += screen.read(4096)
        os.close(terminal)
    return code, output.decode()


DIRECT = f"{sys.executable} remove.py photos"


@pytest.mark.parametrize(
    ("command", "typed", "is_asked", "code"),
    [
        (DIRECT.split(), b"y\n", True, 0),
        (DIRECT.split(), b"\n", True, 2),
        (["sh", "-c", f"{DIRECT}; exit $?"], b"n\n", True, 2),
        ([*DIRECT.split(), "--yes"], b"n\n", False, 0),
        (["sh", "job.sh"], b"n\n", False, 0),
        (["sh", "-c", f"echo n | {DIRECT}"], b"n\n", False, 0),
    ],
    ids=["agreed", "default", "wrapper", "--yes", "script on a terminal", "pipe"],
)
def test_only_a_person_is_asked(tmp_path, command, typed, is_asked, code):
    status, output = on_terminal(tmp_path, command, typed)
    assert (status, "This deletes it. Continue?" in output, "Deleted." in output) == (
        code,
        is_asked,
        code == 0,
    )
