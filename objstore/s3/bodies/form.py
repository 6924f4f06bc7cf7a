"""Incremental decoder of `multipart/form-data`, the body of a browser form upload (s3 rule 2.6.1, RFC 7578).

    --boundary CRLF  headers  CRLF CRLF  value      one part for each field, then
    --boundary CRLF  headers  CRLF CRLF  file       the part called `file`; what follows is ignored
    --boundary--

Memory is bounded: the fields may take 20 KiB in total, and file bytes are buffered only if they could start a delimiter. Pieces
of the file are returned without a copy. The decoder does not interpret the fields.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from enum import Enum
from typing import Final
from urllib.parse import unquote_to_bytes

from objstore.model.errors import (
    EntityTooLarge,
    EntityTooSmall,
    InvalidArgument,
    MalformedPostRequest,
    MaxPostPreDataLengthExceeded,
)
from objstore.model.limits import FORM_FIELDS_BYTES_MAX, KIB, MIB
from objstore.s3.minio_extensions import refuse_field
from objstore.s3.routing.target import header_text
from objstore.s3.syntax.arguments import invalid_argument

__all__ = ["FormDecoder", "boundary_of"]

_BOUNDARY: Final = re.compile(
    r';\s*boundary=(?:"([^"\r\n]{1,70})"|([^\s";,]{1,70}))', re.IGNORECASE
)
_HEAD_BYTES_MAX: Final = 4 * KIB
"""The limit on a part's headers, enough for a Content-Disposition with two names and a Content-Type."""
_BESIDE_FILE_BYTES_MAX: Final = 1 * MIB
"""The limit on everything except the file, including the ignored data after it."""
_HEAD_END: Final = b"\r\n\r\n"
_FILE: Final = "file"
_HEADER: Final = re.compile(r"([!-9;-~]+):[ \t]*+(.*)")
_PARAMETER: Final = re.compile(r';[ \t]*([!#-:<-~]+)=(?:"((?:\\"|[^"])*)"|([^;"\s]*))')


class _At(Enum):
    CONTENT = "what a part holds, or what stands before the first one"
    HEAD = "the headers of a part, or what ends the form"
    END = "behind the last part"


def boundary_of(content_type: str) -> bytes:
    """Return the boundary that a Content-Type names. Raises `MalformedPostRequest` without one."""
    found = _BOUNDARY.search(content_type)
    if found is None:
        raise MalformedPostRequest
    return (found[1] or found[2]).encode()


class FormDecoder:
    """Removes the multipart framing from a form. It collects the fields and returns the file in pieces."""

    def __init__(self, boundary: bytes) -> None:
        self.fields: dict[str, str] = {}
        """The field values, by name as sent."""
        self.file_name: str | None = None
        """The file name that the browser sent, without its directory, or None."""
        self.is_at_file = False
        self._delimiter = b"\r\n--" + boundary
        self._held = b"\r\n"  # so that a form may begin with its first delimiter
        self._at = _At.CONTENT
        self._head = bytearray()
        self._field: str | None = None
        self._value = bytearray()
        self._is_file_open = False
        self._pieces: list[memoryview] = []
        self._fed_bytes = 0
        self._file_bytes = 0
        self._range: tuple[int, int] | None = None

    def limit(self, at_least: int, at_most: int) -> None:
        """Set the allowed range of the file size in bytes (s3 rule 2.6.7)."""
        self._range = at_least, at_most

    def feed(self, data: bytes | bytearray | memoryview) -> Sequence[memoryview]:
        """Return the pieces of the file that `data` contains.

        Raises `MalformedPostRequest`, `MaxPostPreDataLengthExceeded`, `EntityTooLarge`, or `InvalidArgument` for a second
        file.
        """
        text = self._held + bytes(data) if self._held else bytes(data)
        self._held = b""
        self._fed_bytes += len(data)
        position = 0
        while position < len(text) and self._at is not _At.END:
            was_at_file = self.is_at_file
            read = self._read_head if self._at is _At.HEAD else self._read_content
            position = read(text, position)
            if self.is_at_file and not was_at_file:
                _judge_fields(self._fed_bytes - len(text) + position)
        if not self.is_at_file:
            _judge_fields(self._fed_bytes)
        elif self._fed_bytes - self._file_bytes > _BESIDE_FILE_BYTES_MAX:
            raise MalformedPostRequest
        self._judge_size(is_whole=False)
        pieces, self._pieces = self._pieces, []
        return pieces

    def require_file(self) -> None:
        """Raise `InvalidArgument` for a form that has ended without a file, `MalformedPostRequest` for one that was cut off."""
        if self._at is not _At.END and not self.is_at_file:
            raise MalformedPostRequest
        if not self.is_at_file:
            raise _not_one_file(0)

    def finish(self) -> None:
        """Validate the end of the stream. Raises `MalformedPostRequest` for a truncated file, or `EntityTooSmall`."""
        self.require_file()
        if self._is_file_open:
            raise MalformedPostRequest
        self._judge_size(is_whole=True)

    def _read_content(self, text: bytes, start: int) -> int:
        """Consume content up to the next delimiter, and return the next position."""
        end = text.find(self._delimiter, start)
        is_whole = end >= 0
        if not is_whole:
            end = len(text) - self._begun(text, start)
            self._held = text[end:]
        if self._is_file_open:
            if end > start:
                self._pieces.append(memoryview(text)[start:end])
                self._file_bytes += end - start
        elif self._field is not None:
            self._value += text[start:end]
        if not is_whole:
            return len(text)
        self._close_part()
        self._at = _At.HEAD
        return end + len(self._delimiter)

    def _begun(self, text: bytes, start: int) -> int:
        """Return how many trailing bytes may start a delimiter. A delimiter contains only one carriage return."""
        place = text.rfind(b"\r", max(start, len(text) - len(self._delimiter) + 1))
        return len(text) - place if place >= 0 and self._delimiter.startswith(text[place:]) else 0

    def _read_head(self, text: bytes, start: int) -> int:
        """Consume a part's headers up to the empty line, and return the next position."""
        head, known = self._head, len(self._head)
        head += text[start : start + _HEAD_BYTES_MAX]
        if head.startswith(b"--"):
            self._at = _At.END
            return len(text)
        end = head.find(_HEAD_END)
        if end > _HEAD_BYTES_MAX or (end < 0 and len(head) >= _HEAD_BYTES_MAX + len(_HEAD_END)):
            raise MalformedPostRequest
        if end < 0:
            return min(len(text), start + _HEAD_BYTES_MAX)
        self._open_part(bytes(head[:end]))
        head.clear()
        self._at = _At.CONTENT
        return start + end + len(_HEAD_END) - known

    def _judge_size(self, *, is_whole: bool) -> None:
        if self._range is None:
            return
        at_least, at_most = self._range
        if self._file_bytes > at_most:
            raise EntityTooLarge(proposed_size=self._file_bytes, max_size_allowed=at_most)
        if is_whole and self._file_bytes < at_least:
            raise EntityTooSmall(proposed_size=self._file_bytes, min_size_allowed=at_least)

    def _open_part(self, head: bytes) -> None:
        """Parse a part's headers. Only the part named `file` is the file, even if others have a `filename`."""
        names = _disposition(head)
        name = names.get("name")
        if name is None:
            raise MalformedPostRequest
        if name.lower() == _FILE:
            if self.is_at_file:
                raise _not_one_file(2)
            self.is_at_file = self._is_file_open = True
            self.file_name = _base_name(names)
        elif not self.is_at_file:
            if any(name.lower() == known.lower() for known in self.fields):
                # With duplicates, the policy could be checked against one value while the other is stored.
                raise invalid_argument("POST requires each field only once.", name=name, value="")
            refuse_field(name)
            self._field = name

    def _close_part(self) -> None:
        if self._field is not None:
            self.fields[self._field] = header_text(bytes(self._value))
        self._field = None
        self._value.clear()
        self._is_file_open = False


def _judge_fields(size: int) -> None:
    if size > FORM_FIELDS_BYTES_MAX:
        raise MaxPostPreDataLengthExceeded(max_post_pre_data_length_bytes=FORM_FIELDS_BYTES_MAX)


def _disposition(head: bytes) -> dict[str, str]:
    """Return the parameters of `Content-Disposition: form-data`, by lower-case name."""
    first, *lines = header_text(head).split("\r\n")
    if first.strip(" \t") or not lines:
        raise MalformedPostRequest  # nothing may follow the delimiter on its line
    for line in lines:
        header = _HEADER.fullmatch(line)
        if header is None:
            raise MalformedPostRequest
        if header[1].lower() == "content-disposition":
            kind, _, _ = header[2].partition(";")
            if kind.strip().lower() != "form-data":
                raise MalformedPostRequest
            return {
                name.lower(): quoted.replace('\\"', '"') or plain
                for name, quoted, plain in _PARAMETER.findall(header[2])
            }
    raise MalformedPostRequest


def _base_name(names: dict[str, str]) -> str | None:
    """Return the file name after the last slash or backslash, because some browsers send the whole path."""
    name = names.get("filename")
    charset, _, extended = names.get("filename*", "").partition("''")
    if charset.lower() == "utf-8":
        name = header_text(unquote_to_bytes(extended))
    return None if name is None else re.split(r"[/\\]", name)[-1]


def _not_one_file(count: int) -> InvalidArgument:
    return invalid_argument(
        "POST requires exactly one file upload per request.", name=_FILE, value=str(count)
    )
