"""The parser of the lines that `mc admin config` sends: `SUBSYSTEM[:ID] KEY=VALUE ...`. Pure."""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from objstore.config.text import unquoted
from objstore.iam.errors import ValidationError

__all__ = ["ConfigLine"]

_PAIR: Final = re.compile(
    r"""([a-z][a-z0-9_]*)=("[^"]*"(?= |$)|'[^']*'(?= |$)|.*?(?= +[a-z][a-z0-9_]*=(?!=)|$)) *"""
)
"""The shell removes the user's quotes, so a value with spaces ends only at the next key."""


class ConfigLine(NamedTuple):
    """A line, split into its three parts. `target_id` is empty if the line has none."""

    subsystem: str
    target_id: str
    arguments: str

    @classmethod
    def parse(cls, line: str) -> ConfigLine:
        """Raises `ValidationError`."""
        if "\n" in (line := line.strip()):
            raise ValidationError("Send one subsystem in each request.")
        name, _, arguments = line.partition(" ")
        subsystem, _, target_id = name.partition(":")
        if not re.fullmatch(r"[a-z][a-z0-9_]{0,63}", subsystem):
            raise ValidationError("Name a subsystem, such as notify_webhook:ID or compression.")
        return cls(subsystem, target_id, arguments.strip())

    def pairs(self) -> dict[str, str]:
        """Return the arguments of `set`, without the comment. Raises `ValidationError`."""
        pairs, position = {}, 0
        while found := _PAIR.match(self.arguments, position):
            pairs[found[1]], position = unquoted(found[2]), found.end()
        if position < len(self.arguments) or not pairs:
            raise ValidationError("Give the settings as KEY=VALUE.")
        pairs.pop("comment", None)
        return pairs

    def keys(self) -> list[str]:
        """Return the arguments of `reset`."""
        return self.arguments.split()
