"""The syntax of the commands in the banner: that of a POSIX shell, or of PowerShell on Windows."""

from __future__ import annotations

import re
import shlex
from collections.abc import Sequence

from objstore.operating_system import machine

__all__ = ["PosixShell", "usual_shell"]


class PosixShell:
    """sh, bash and zsh."""

    terminal = "terminal"
    python = "python3"
    continuation = "\\"

    def quote(self, word: str) -> str:
        return shlex.quote(word)

    def export(self, name: str, value: str) -> str:
        return f"export {name}={self.quote(value)}"

    def unset(self, name: str) -> str:
        return f"unset {name}"

    def feed(self, program: str, lines: Sequence[str]) -> list[str]:
        """Return a command that gives a program some lines as its input."""
        return [f"{self.quote(program)} <<'END'", *lines, "END"]


class _PowerShell(PosixShell):
    terminal = "PowerShell"
    python = "python"
    continuation = "`"

    def quote(self, word: str) -> str:
        return word if re.fullmatch(r"[\w:/.-]+", word) else _literal(word)

    def export(self, name: str, value: str) -> str:
        return f"$env:{name} = {_literal(value)}"

    def unset(self, name: str) -> str:
        return f"$env:{name} = $null"

    def feed(self, program: str, lines: Sequence[str]) -> list[str]:
        return ["@'", *lines, f"'@ | & {self.quote(program)}"]


def usual_shell() -> PosixShell:
    return _PowerShell() if machine.is_windows() else PosixShell()


def _literal(text: str) -> str:
    """PowerShell also ends a string at a typographic single quote."""
    return "'" + re.sub("['\u2018-\u201b]", r"\g<0>\g<0>", text) + "'"
