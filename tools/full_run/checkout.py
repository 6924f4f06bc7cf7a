"""The identity of the tested files.

*Local files* affect only the tests that use them: the documentation, the test modules and the benchmarks. *Source* is every other
tracked file, so a new kind of file counts as source. Digests cover names, modes and contents,
and thus survive a rebase.
"""

from __future__ import annotations

import fnmatch
import hashlib
import re
import subprocess
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Self

LOCAL = re.compile(r"docs/.*|.*\.md|benchmarks/.*|tests/(.*/)?test_\w+\.py")
PAGE_NAME = re.compile(r"""([\w*-]*\.md)["']""")
PAGE_READERS = {
    "documented_cluster": ("cluster.md", "recovery.md", "growing.md"),
    "tests.conformance.page": ("conformance.md",),
}
"""Modules that read pages for the tests that import them."""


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
    local_files: dict[str, str]
    """Git's tree entry for each path."""

    @classmethod
    def read(cls, root: Path, revision: str = "HEAD") -> Self:
        commit = git(root, "rev-parse", revision).strip()
        rows = git(root, "ls-tree", "-rz", commit).split("\0")
        files = {row.partition("\t")[2]: row for row in rows}
        local = {path: row for path, row in files.items() if LOCAL.fullmatch(path)}
        source = digest(row for path, row in files.items() if path not in local)
        return cls(root, commit, source, local)

    @property
    def local(self) -> str:
        return digest(self.local_files.values())

    def inputs_of(self, test_file: str) -> str:
        """Return a digest of a test module and of the local files that it uses, directly or through other modules."""
        used = [test_file]
        for path in used:
            if path.endswith(".py"):
                used += self._named_in(path).difference(used)
        return digest(row for path, row in self.local_files.items() if path in used)

    def _named_in(self, module: str) -> set[str]:
        """Return the modules whose names occur in a module, and the pages whose names end a string in it."""
        text = (self.root / module).read_text(encoding="utf-8")
        pages = set(PAGE_NAME.findall(text))
        pages.update(*(read for reader, read in PAGE_READERS.items() if reader in text))
        modules = tuple(f"/{name}.py" for name in re.findall(r"(?<!def )\btest_\w+", text))
        found = {path for path in self.local_files if path.endswith(modules)}
        for pattern in [f"*{page}" for page in pages] + ["benchmarks/*"] * ("benchmarks" in text):
            found.update(fnmatch.filter(self.local_files, pattern))
        return found

    def verify(self) -> None:
        """Raise `CheckoutError` unless the working tree has exactly these files."""
        status = git(self.root, "status", "--porcelain", "-unormal")
        if status:
            first = status.splitlines()[0].strip()
            raise CheckoutError(f"the tree has uncommitted changes, such as `{first}`")
        if self.read(self.root) != self:
            raise CheckoutError("a commit changed the checkout during the run")
