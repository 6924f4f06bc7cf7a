"""Texts as editors, env files and manifests hand them over, and what was meant by them."""

from __future__ import annotations

import pytest

from objstore.config.text import decode, name_odd_character, plain, unquoted

TEXT = 'region = "eu-1"\ndirs = ["/mnt/größe"]\n'


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-32"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
def test_files_are_read_as_editors_save_them(encoding, line_end) -> None:
    """Windows saves with marks, in UTF-16 and with other line ends; the person sees the same text."""
    assert decode(TEXT.replace("\n", line_end).encode(encoding)) == TEXT


@pytest.mark.parametrize(
    ("encoding", "complaint"),
    [("latin-1", r"line 2 is not in UTF-8 \(byte 0xf6\)"), ("utf-16-le", "null bytes")],
)
def test_what_has_no_mark_is_not_guessed(encoding, complaint) -> None:
    """A byte of an old code page is another letter in each of them: a directory would get another name."""
    with pytest.raises(ValueError, match=complaint):
        decode(TEXT.encode(encoding))


@pytest.mark.parametrize(
    "around", ["\n", "\r\n", " \t", "\N{NO-BREAK SPACE}", "\N{ZERO WIDTH SPACE}\n", "\ufeff"]
)
def test_what_surrounds_a_value_is_not_part_of_it(around) -> None:
    """`echo key | base64` keeps the line break, web pages give blanks that nobody sees."""
    assert plain(f"{around}a key{around}") == "a key"


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ('"a b"', "a b"),
        ("'a'", "a"),
        ('""', ""),
        ('"', '"'),
        ("\"a'", "\"a'"),
        ('"a","b"', '"a","b"'),
        ('say "a"', 'say "a"'),
    ],
)
def test_only_quotes_around_the_whole_are_taken_away(text, meant) -> None:
    """Docker's env files keep them; those within a value belong to it."""
    assert unquoted(text) == meant


def test_characters_that_look_like_others_are_named() -> None:
    """A no-break space pasted from a page looks right to everybody but the parser."""
    text = 'a = 1\nb\N{NO-BREAK SPACE}= "é"\n'
    assert "line 2 has a no-break space" in name_odd_character(text, 2)
    assert name_odd_character(text, 1) == ""
    assert name_odd_character(text, 9) == ""
