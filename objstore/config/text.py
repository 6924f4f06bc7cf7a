"""Cleanup of setting values: byte order marks, all kinds of whitespace, and quotes added by operators or their tools.

Pure. Ambiguous input raises a `ValueError` that gives the position, because a misread setting can put data on the wrong disk or
yield a key that no client has.
"""

from __future__ import annotations

import codecs
import re
import unicodedata
from typing import Final

__all__ = ["decode", "name_odd_character", "plain", "printable", "unquoted"]

_MARKS: Final = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32-le"),  # begins like the mark of UTF-16
    (codecs.BOM_UTF32_BE, "utf-32-be"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)
_BLANK: Final = r"[\s\u200b\u2060\ufeff]"
_AROUND: Final = re.compile(rf"^{_BLANK}+|(?<!{_BLANK}){_BLANK}++$")
"""The lookbehind tries each run of blanks once, which keeps the search linear."""
_LOOKALIKES: Final = frozenset({"Zs", "Cf", "Pi", "Pf", "Pd"})
"""Categories of Unicode: blanks, what is invisible, typographic quotes and dashes."""
_QUOTED: Final = re.compile(r"""(["'])(?P<inside>(?:(?!\1).)*)\1""", re.DOTALL)


def decode(data: bytes) -> str:
    """Return the text of a file, in UTF-8 or in what its mark says. Raises ValueError with the line that is in neither."""
    mark, encoding = next((each for each in _MARKS if data.startswith(each[0])), (b"", "utf-8"))
    body = data[len(mark) :]
    if not mark and b"\0" in body:
        msg = "contains null bytes, like UTF-16 without a byte order mark: save the file in UTF-8"
        raise ValueError(msg)
    try:
        text = body.decode(encoding)
    except UnicodeDecodeError as error:
        line = body[: error.start].count(b"\n") + 1
        msg = f"line {line} is not in UTF-8 (byte {body[error.start]:#04x}): save the file in UTF-8"
        raise ValueError(msg) from error
    return text.replace("\r\n", "\n").replace("\r", "\n")


def plain(text: str) -> str:
    """Return a value without the line breaks and blanks around it, those that nobody sees included."""
    return _AROUND.sub("", text)


def unquoted(text: str) -> str:
    """Return a value without the quotes around it: Docker's env files keep them."""
    match = _QUOTED.fullmatch(text)
    return text if match is None else match["inside"]


def printable(text: str) -> str:
    """Return text that is safe to print on one terminal line: control and invisible characters become escapes."""
    return "".join(c if c.isprintable() else ascii(c)[1:-1] for c in text)


def name_odd_character(text: str, line: int) -> str:
    """Name the first character of a line that only looks like a plain one, for a person who cannot see it; or nothing."""
    for character in "".join(text.split("\n")[line - 1 : line]):
        if not character.isascii() and unicodedata.category(character) in _LOOKALIKES:
            return f"; line {line} has a {unicodedata.name(character).lower()}: replace it with the ASCII character"
    return ""
