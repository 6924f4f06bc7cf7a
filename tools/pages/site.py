"""Builds the manual as a static site with Zensical: `make docs-site`.

The pages link to files outside `docs/`, such as the changelog and the proxy configurations, but Zensical reads one directory.
This program therefore copies the pages and every file that they link to into a directory with the repository's layout.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path

CONFIGURATION = Path("docs/zensical.toml")
_CODE = re.compile(r"^ *```.*?^ *```$|`[^`\n]*`", re.DOTALL | re.MULTILINE)
_FENCE = re.compile(r" *```\w*")
_LIST_MARKER = re.compile(r" *(?:-|\d+\.) ")
_RELATIVE_LINK = re.compile(r"\]\((?!\w+:)([^)#]+)[^)]*\)")


def navigation(entry: object) -> Iterator[Path]:
    """Yield the pages of a navigation entry, which is a path, a list of entries, or a table of titles and entries."""
    if isinstance(entry, str):
        yield Path(entry)
    elif isinstance(entry, (list, dict)):
        for child in entry.values() if isinstance(entry, dict) else entry:
            yield from navigation(child)


def collect(root: Path) -> tuple[set[Path], list[str]]:
    """Return the files of the site, relative to `root`, and the problems that Zensical does not report."""
    project = tomllib.loads((root / CONFIGURATION).read_text(encoding="utf-8"))["project"]
    listed = list(navigation(project["nav"]))
    pages = {page.relative_to(root) for page in (root / "docs").rglob("*.md")}
    problems = [f"{page}: not in the navigation of {CONFIGURATION}" for page in pages - {*listed}]
    pending = [(CONFIGURATION, Path(path)) for path in (*listed, *project.get("extra_css", ()))]
    files: set[Path] = set()
    while pending:
        source, path = pending.pop()
        if path in files:
            continue
        if path.is_absolute() or ".." in path.parts or not (root / path).is_file():
            problems.append(f"{source}: {path} is not a file of the repository")
            continue
        files.add(path)
        if path.suffix == ".md":
            links = _RELATIVE_LINK.findall(_CODE.sub("", (root / path).read_text(encoding="utf-8")))
            pending += [(path, Path(os.path.normpath(path.parent / link))) for link in links]
    return files, sorted(problems)


def convert(text: str) -> str:
    """Translate a page from GitHub's Markdown to that of Python-Markdown, line by line.

    Python-Markdown needs four spaces for each level of a list, no escape for a pipe in the code of a table cell, and no word
    after the language of a code block. Tests use that word to find the examples that they run.
    """
    lines = []
    items: list[int] = []  # the column of the text of each open list item
    is_code = False
    for line in text.splitlines():
        indent = len(line) - len(line.lstrip())
        while line and items and indent < items[-1] and not is_code:
            items.pop()
        moved = " " * 4 * len(items) + line[items[-1] :] if items and line else line
        if fence := _FENCE.match(moved):
            moved, is_code = fence[0], not is_code
        elif not is_code and (marker := _LIST_MARKER.match(line)):
            items.append(marker.end())
        elif not is_code and line.startswith("|"):
            moved = _CODE.sub(lambda span: span[0].replace("\\|", "|"), moved)
        lines.append(moved)
    return "\n".join(lines) + "\n"


def build(root: Path) -> int:
    """Write the site to `build/site/`, and return the exit code. Zensical's strict mode fails on a broken anchor."""
    files, problems = collect(root)
    if problems:
        print(*problems, sep="\n", file=sys.stderr)
        return 1
    output = root / "build"
    shutil.rmtree(output / "site-source", ignore_errors=True)
    for path in files:
        copy = output / "site-source" / path
        copy.parent.mkdir(parents=True, exist_ok=True)
        if path.suffix == ".md":
            copy.write_text(convert((root / path).read_text(encoding="utf-8")), encoding="utf-8")
        else:
            shutil.copyfile(root / path, copy)
    shutil.copyfile(root / CONFIGURATION, output / CONFIGURATION.name)
    command = [sys.executable, "-m", "zensical", "build", "--clean", "--strict"]
    code = subprocess.run(command, cwd=output, check=False).returncode
    if code == 0:
        print("To read the manual, run: python3 -m http.server --bind 127.0.0.1 -d build/site")
    return code


if __name__ == "__main__":
    sys.exit(build(Path.cwd()))
