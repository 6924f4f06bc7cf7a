"""The commands of the manual, and the output that it shows for them.

In a `console` block, a command follows a prompt: `$ `, or a host name as in `node1$ `.
The lines below it show a part of its output.
"""

from __future__ import annotations

import re
import textwrap
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

__all__ = ["Step", "blocks", "sections", "steps"]

_DOCS: Final = Path(__file__).resolve().parents[2] / "docs"
_BLOCK: Final = re.compile(r"^( *)```([^\n]*)\n(.*?)^\1```$", re.DOTALL | re.MULTILINE)
_PROMPT: Final = re.compile(r"([a-z][a-z0-9]*)?\$ (.*)")
_NUMBER: Final = r"\d+(?:[.,]\d+)*"


@dataclass
class Step:
    host: str
    """The name in the prompt, or an empty string."""
    command: str
    output: list[str] = field(default_factory=list)

    def missing_from(self, printed: str) -> list[str]:
        """Return the lines of the documented output that `printed` lacks, or has in another order.

        A number stands for any number, `...` for any text, and white space for any white space.
        """
        rest, missing = " ".join(printed.split()), []
        for line in self.output:
            if found := re.search(_pattern(line), rest):
                rest = rest[found.end() :]
            else:
                missing.append(line)
        return missing

    def verify(self, printed: str) -> None:
        missing = self.missing_from(printed)
        assert not missing, f"`{self.command}` did not print {missing}, but:\n{printed}"


def sections(page: str) -> dict[str, str]:
    """Return the text below each heading of a page in `docs/`, up to the next heading of any level."""
    text = (_DOCS / page).read_text(encoding="utf-8")
    code = [range(*block.span()) for block in _BLOCK.finditer(text)]
    headings = [
        heading
        for heading in re.finditer(r"^#+ (.*)\n", text, re.MULTILINE)
        if not any(heading.start() in block for block in code)
    ]
    ends = [heading.start() for heading in headings[1:]] + [len(text)]
    return {one[1]: text[one.end() : end] for one, end in zip(headings, ends, strict=True)}


def blocks(text: str, info: str) -> list[str]:
    """Return the code blocks that have `info` after their opening fence, without the indentation of a list item."""
    return [textwrap.dedent(block[3]) for block in _BLOCK.finditer(text) if block[2] == info]


def steps(block: str) -> list[Step]:
    """Return the commands of a `console` block. A backslash at the end of a line continues a command."""
    found: list[Step] = []
    for line in block.splitlines():
        if found and found[-1].command.endswith("\\"):
            found[-1].command += f"\n{line}"
        elif prompt := _PROMPT.fullmatch(line):
            found.append(Step(prompt[1] or "", prompt[2]))
        elif line.strip():
            found[-1].output.append(line)
    return found


def _pattern(line: str) -> str:
    pieces = (re.split(_NUMBER, " ".join(piece.split())) for piece in line.split("..."))
    return ".*?".join(_NUMBER.join(map(re.escape, words)) for words in pieces)
