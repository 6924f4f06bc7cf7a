"""Result files of public test suites, and the tables of reasons for tests that do not pass."""

from __future__ import annotations

import re
import tomllib
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from xml.etree import ElementTree

HERE = Path(__file__).parent
S3_TESTS_RESULTS = HERE / "s3_tests.txt"
KEYCLOAK_RESULTS = HERE / "keycloak_tests.txt"
PASSED, FAILED, SKIPPED = "passed", "failed", "skipped"


@dataclass(frozen=True)
class Reason:
    """The reason why tests with certain names or markers do not pass."""

    kind: str
    text: str
    patterns: tuple[str, ...]
    markers: tuple[str, ...]

    def fits(self, name: str, markers: frozenset[str] | set[str] = frozenset()) -> bool:
        return bool(markers & set(self.markers)) or any(re.search(p, name) for p in self.patterns)


def load_reasons(file: Path) -> list[Reason]:
    rows = tomllib.loads(file.read_text())["reason"] if file.exists() else []
    return [
        Reason(
            r.get("kind", ""), r["text"], tuple(r.get("patterns", ())), tuple(r.get("markers", ()))
        )
        for r in rows
    ]


def read_list(file: Path) -> dict[str, str]:
    """Return the text after each test's name."""
    lines = file.read_text().splitlines() if file.exists() else []
    return dict(line.split("\t", 1) for line in lines if "\t" in line)


def read_title(file: Path) -> str:
    """Return the first line of a result file, which names the version of the suite."""
    return file.read_text().partition("\n")[0].removeprefix("# ") if file.exists() else ""


def write_list(file: Path, title: str, rows: Mapping[str, str]) -> None:
    file.write_text(f"# {title}\n" + "".join(f"{name}\t{rows[name]}\n" for name in sorted(rows)))


def read_junit(report: Path) -> dict[str, str]:
    """Return the result of each test in a JUnit report of pytest. An expected failure counts as skipped."""
    found: dict[str, str] = {}
    for case in ElementTree.parse(report).getroot().iter("testcase"):
        name = f"{case.get('classname', '').rsplit('.', 1)[-1]}::{case.get('name')}"
        tags = {child.tag for child in case}
        if tags & {"failure", "error"} or found.get(name) == FAILED:
            found[name] = FAILED
        else:
            found[name] = SKIPPED if "skipped" in tags else PASSED
    return found
