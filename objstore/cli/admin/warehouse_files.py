"""The settings file that `warehouse add --output` writes.

PyIceberg's file is edited line by line, which keeps its other catalogs and its comments. PyIceberg reads only YAML's block style.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from objstore.cli.errors import RequestError
from objstore.cli.output import echo

__all__ = ["SettingsFile", "filled"]

_BYTES_MAX: Final = 1024 * 1024
_SKIPPED: Final = r"(?:[ \t\r]*(?:#.*)?\n)*"
"""Comments and empty lines."""
_CREDENTIAL: Final = re.compile(
    r"^ +credential: *[\"']?([\w+=.@-]+):([^\s\"']+)", re.MULTILINE | re.ASCII
)


def filled(template: str, user: Mapping[str, str]) -> str:
    return re.sub("ACCESS_KEY|SECRET_KEY", lambda found: user[found[0].lower()], template)


class SettingsFile:
    """A file with the settings of one client. Errors are `RequestError`, and leave the file as it was."""

    def __init__(self, path: Path, client: str, template: str) -> None:
        self._path = Path(os.path.realpath(path))
        self._is_yaml = client == "pyiceberg"
        self._template = template
        try:
            exists = self._path.exists()
            if exists and not (self._path.is_file() and self._path.stat().st_size <= _BYTES_MAX):
                raise self._error("It is not a settings file.")
            self._text = self._path.read_bytes().decode() if exists else ""
        except (OSError, UnicodeError) as error:
            raise self._error(str(error)) from error

    def keys(self) -> tuple[str, ...]:
        """Return the access key and the secret key that the file has for this warehouse, or nothing."""
        if self._is_yaml:
            found = _CREDENTIAL.search(split_yaml(self._text, self._template)[1])
        else:
            pattern = re.escape(self._template).replace("ACCESS_KEY", r"([\w+=.@-]+)")
            found = re.fullmatch(
                pattern.replace("SECRET_KEY", r"(\S+)"), self._text.strip(), re.ASCII
            )
            if found is None and self._text.strip():
                raise self._error("It has other content. Choose another file, or remove it.")
        return () if found is None else found.groups()

    def write(self, settings: str) -> None:
        from objstore.storage.atomic_files import replace_file  # noqa: PLC0415 - `--help` does not need it

        text = merged_yaml(self._text, settings) if self._is_yaml else f"{settings}\n"
        try:
            replace_file(self._path, text.encode())
        except OSError as error:
            raise self._error(str(error)) from error

    def _error(self, cause: str) -> RequestError:
        return RequestError("CannotSave", f"Cannot save the settings in {self._path}: {cause}")


def split_yaml(text: str, settings: str) -> tuple[str, str, str]:
    """Return the text before the entry of a catalog, that entry, and the text after it. A missing entry is empty."""
    text += "" if text.endswith("\n") or not text else "\n"
    section = re.search(r"^[\"']?catalog[\"']? *:[ \t]*(#.*)?\r?\n", text, re.MULTILINE)
    if section is None:
        if re.search(r"^\W?catalog\W? *:|^(?![ #]|---|[\w.\"'-]+ *:|[\t\r]*$)", text, re.MULTILINE):
            message = "The file is not a configuration of PyIceberg in YAML's block style."
            raise RequestError("CannotSave", message)
        return f"{text}catalog:\n", "", ""
    indent = _indents(text[section.end() :])[0]
    name = settings.split()[1].removesuffix(":")
    block = re.compile(rf"(?:{_SKIPPED} +[^\s#].*\n)*").match(text, section.end())
    end = section.end() if block is None else block.end()
    lines = rf"^{indent}[\"']?{name}[\"']? *:.*\n(?:{_SKIPPED}{indent} +[^\s#].*\n)*"
    entry = re.compile(lines, re.MULTILINE | re.IGNORECASE).search(text, section.end(), end)
    start, end = (end, end) if entry is None else entry.span()
    return text[:start], text[start:end], text[end:]


def merged_yaml(text: str, settings: str) -> str:
    """An entry that differs stays as a comment, because it may hold the only copy of a secret."""
    before, old, after = split_yaml(text, settings)
    _, name, *properties = (line.strip() for line in settings.splitlines())
    if _unquoted(properties) <= _unquoted(old.splitlines()):
        return before + old + after
    outer, inner = _indents(re.split(r"(?m)^\W?catalog\W? *:.*\n", before + old, maxsplit=1)[1])
    if old:
        echo(f"The earlier settings of the catalog {name[:-1]} are now a comment.", err=True)
    kept = "".join(f"# {line}\n" for line in old.splitlines())
    new = "".join(f"{inner}{line}\n" for line in properties)
    return f"{before}{kept}{outer}{name}\n{new}{after}"


def _indents(section: str) -> tuple[str, str]:
    """Return the indentation of the catalogs and of their properties. PyIceberg requires the same for all."""
    found = re.match(rf"{_SKIPPED}( +)[^\s#].*\n(?:{_SKIPPED}(\1 +)[^\s#])?", section)
    return ("  ", "    ") if found is None else (found[1], found[2] or found[1] * 2)


def _unquoted(lines: list[str]) -> set[str]:
    return {re.sub(r"[\s\"']", "", line) for line in lines}
