"""The description of a setting, and the rows that the sources, the help and the documentation derive from a tree of them."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import MISSING, field, fields
from enum import Enum
from typing import Any, NamedTuple

__all__ = ["Kind", "SettingRow", "rows_of", "setting"]


class Kind(Enum):
    """How the text of a setting is read; the value is the word that the help shows."""

    PATH = "PATH"
    PATHS = "PATH..."
    ADDRESS = "HOST:PORT"
    TEXT = "TEXT"
    TEXTS = "TEXT..."
    SECRET = "SECRET"  # noqa: S105 - the word for the help, not a password
    FLAG = "true|false"
    COUNT = "COUNT"
    BYTES = "BYTES"
    SECONDS = "SECONDS"
    CHOICE = "CHOICE"
    USERS = "TABLE..."


class _Setting(NamedTuple):
    """What a field says about its setting (kept in the field's metadata)."""

    kind: Kind
    meaning: str
    danger: str = ""
    choices: tuple[str, ...] = ()
    flag: str = ""
    renamed: str = ""


class SettingRow(NamedTuple):
    """One setting, as the sources, the help and the documentation see it."""

    name: str
    group: str
    kind: Kind
    default: Any
    meaning: str
    danger: str
    choices: tuple[str, ...]
    flag: str
    renamed: str = ""
    """The documented name, if it replaced `name`. Then `name`, `env` and `flag` remain as aliases."""

    @property
    def names(self) -> tuple[str, ...]:
        """The TOML keys, with the documented one first."""
        return (self.renamed, self.name) if self.renamed else (self.name,)

    @property
    def envs(self) -> tuple[str, ...]:
        """The environment variables, with the documented one first."""
        return tuple(f"OBJSTORE_{name.upper()}" for name in self.names) if self.env else ()

    @property
    def flags(self) -> tuple[str, ...]:
        """The command-line flags, with the documented one first."""
        if self.renamed:
            return f"--{self.renamed.replace('_', '-')}", self.flag
        return (self.flag,) if self.flag else ()

    @property
    def env(self) -> str:
        """Name in the environment; empty for tables, which only the file can hold."""
        if self.kind is Kind.USERS:
            return ""
        return f"OBJSTORE_{self.name.upper()}"

    @property
    def takes_file(self) -> bool:
        """Whether the value may be read from a file named by `<name>_file` (keys and secrets)."""
        return self.kind is Kind.SECRET or self.name == "root_access_key"


def setting(  # noqa: PLR0913 - one parameter per column of the table
    kind: Kind,
    meaning: str,
    *,
    default: Any = None,
    danger: str = "",
    choices: tuple[str, ...] = (),
    flag: str | None = None,
    renamed: str = "",
) -> Any:
    described = _Setting(
        kind, meaning, danger, choices, flag if flag is not None else "auto", renamed
    )
    return field(default=default, metadata={"setting": described})


def rows_of(part: type, group: str) -> Iterator[SettingRow]:
    """Yield the settings of a dataclass and of the groups nested in it."""
    for item in fields(part):
        described = item.metadata.get("setting")
        if described is None:
            yield from rows_of(type(item.default), item.name)
            continue
        default = None if item.default is MISSING else item.default
        flag = described.flag if described.flag != "auto" else "--" + item.name.replace("_", "-")
        yield SettingRow(
            item.name,
            group,
            described.kind,
            default,
            described.meaning,
            described.danger,
            described.choices,
            flag,
            described.renamed,
        )
