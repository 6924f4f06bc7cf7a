"""The identity of the tested files.

*Documentation* is `docs/` and every Markdown file. *Source* is every other tracked file except the record of the full run, so a
new kind of file counts as source. Digests cover names, modes and contents, and thus survive a rebase.
"""

from __future__ import annotations

import hashlib
import re
import subprocess
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path, PurePosixPath
from typing import Self

RECORD = "tests/full_run.json"
PAGE_READERS = {"documented_cluster": "cluster.md", "tests.conformance.page": "conformance.md"}
"""Modules that read a page for the tests that import them."""


class CheckoutError(Exception):
    """The files in the checkout are not those that results would be recorded for."""


def git(root: Path, *arguments: str) -> str:
    return subprocess.check_output(["git", "--no-optional-locks", *arguments], cwd=root, text=True)


def digest(rows: Iterable[str]) -> str:
    return hashlib.sha256("\0".join(rows).encode()).hexdigest()[:20]


@dataclass(frozen=True)
class Checkout:
    """The files of a commit. Two commits with the same files are equal."""

    root: Path
    commit: str = field(compare=False)
    source: str
    pages: dict[str, str]
    """Git's tree entry for each path of the documentation."""

    @classmethod
    def read(cls, root: Path, revision: str = "HEAD") -> Self:
        commit = git(root, "rev-parse", revision).strip()
        rows = git(root, "ls-tree", "-rz", commit).split("\0")
        files = {row.partition("\t")[2]: row for row in rows}
        pages = {p: row for p, row in files.items() if p.startswith("docs/") or p.endswith(".md")}
        source = digest(row for path, row in files.items() if path not in pages and path != RECORD)
        return cls(root, commit, source, pages)

    @property
    def documentation(self) -> str:
        return digest(self.pages.values())

    def pages_read_by(self, test_file: Path) -> str:
        """Return a digest of the pages that a test file names at the end of a string. Some tests run the manual's examples."""
        text = test_file.read_text(encoding="utf-8")
        names = set(re.findall(r"""([\w*-]*\.md)["']""", text))
        names |= {page for module, page in PAGE_READERS.items() if module in text}
        patterns = [f"*{name}" for name in names]
        return digest(
            row for path, row in self.pages.items() if any(map(PurePosixPath(path).match, patterns))
        )

    def verify(self) -> None:
        """Raise `CheckoutError` unless the working tree has exactly these files."""
        status = git(self.root, "status", "--porcelain", "-unormal", "--", ".", f":!{RECORD}")
        if status:
            first = status.splitlines()[0].strip()
            raise CheckoutError(f"the tree has uncommitted changes, such as `{first}`")
        if self.read(self.root) != self:
            raise CheckoutError("a commit changed the checkout during the run")
