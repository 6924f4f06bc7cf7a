"""Escaping of text for a terminal."""

from __future__ import annotations

import json

import pytest

from objstore.cli.output import echo, echo_json


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("a\x1b[2Jb\r\n\x7f", r"a\x1b[2Jb\r\n\x7f"),
        ("\x9b2J \u202egpj.exe \u2066\u2028", r"\x9b2J \u202egpj.exe \u2066\u2028"),
        ('Zürich/中文 "🙂"', 'Zürich/中文 "🙂"'),
    ],
)
def test_control_characters_are_escaped(text, shown, capsys):
    """Anyone who may upload chooses object keys, and an administrator's terminal would execute them."""
    echo(text)
    assert capsys.readouterr().out == f"{shown}\n"


def test_json_keeps_its_values(capsys):
    """Programs need the exact key, but people read `--json` on a terminal too."""
    value = {"key": "\x1b\x9b\u202e\U000e0041\\中"}
    echo_json(json.dumps(value, indent="\t", ensure_ascii=False))
    printed = capsys.readouterr().out
    assert json.loads(printed) == value
    assert "".join(printed.split()).isprintable()
