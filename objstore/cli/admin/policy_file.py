"""Policy documents read from a file or standard input, in the encodings that common editors produce."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from typing import BinaryIO, Final

from objstore.cli.admin.client import RequestError
from objstore.config.text import decode, name_odd_character, plain

__all__ = ["send_policy"]

_FILE_BYTES_MAX: Final = 1024 * 1024
_POSITION: Final = re.compile(r"line (\d+), column (\d+)")


async def send_policy(file: BinaryIO, send: Callable[[str], Awaitable[object]]) -> None:
    """Send the text of a policy file. Raises `RequestError` with the file's name and with positions in the file."""
    name = getattr(file, "name", "<stdin>")
    try:
        text = _read(file)
    except ValueError as error:
        raise RequestError("MalformedPolicy", f"{name}: {error}") from error
    document = plain(text)  # S3 requires `{` as the first byte
    try:
        await send(document)
    except RequestError as error:
        if not error.code.startswith("MalformedPolicy"):
            raise
        message = _relocated(str(error), text, text.index(document))
        raise RequestError(error.code, f"{name}: {message}") from error


def _read(file: BinaryIO) -> str:
    data = file.read(_FILE_BYTES_MAX + 1)
    if len(data) > _FILE_BYTES_MAX:
        raise ValueError("larger than 1 MiB, which is too large for a policy")
    text = decode(data).replace("\r", "\n")
    if not plain(text):
        raise ValueError("the file is empty")
    return text


def _relocated(message: str, text: str, start: int) -> str:
    """Translate the server's position, which counts from `start`, into a position in the whole text."""
    found = _POSITION.search(message)
    if found is None:
        return message
    skipped = text[:start].split("\n")
    line, column = int(found[1]), int(found[2])
    if line == 1:
        column += len(skipped[-1])
    line += len(skipped) - 1
    moved = _POSITION.sub(f"line {line}, column {column}", message, count=1)
    return moved + name_odd_character(text, line)
