"""Words and names that have no place in the project."""

from __future__ import annotations

import re
from pathlib import PurePosixPath

TEXT_SUFFIXES = frozenset(
    {".py", ".md", ".toml", ".txt", ".yaml", ".yml", ".html", ".css", ".js", ".in", ".sh", ""}
)
# Written in pieces, so that this file does not find itself.
BANNED = re.compile(
    "|".join(
        (
            r"\bFIX" + "ME\\b",
            r"(?<!:)\bXX" + "X\\b",  # MinIO's placeholder ARN has it after colons
            "not implemented " + "yet",
            "coming " + "soon",
            r"/wor" + "k/",
            r"/roo" + r"t/(?!\.)",
            r"\.\./sha" + "red",
        )
    ),
    re.IGNORECASE,
)
EMPTY_NAMES = frozenset({"utils", "util", "helpers", "helper", "common", "manager", "base", "misc"})


def test_no_banned_words(root, files) -> None:
    """Promises, notes to oneself and paths of one machine mean nothing to the reader."""
    found = []
    for path in files:
        name = PurePosixPath(path)
        if name.suffix not in TEXT_SUFFIXES or name.name == "LICENSE":
            continue
        for number, line in enumerate(
            (root / path).read_text(encoding="utf-8", errors="replace").splitlines(), 1
        ):
            if BANNED.search(line):
                found.append(f"{path}:{number}: {line.strip()}")
    assert not found


def test_no_module_is_named_after_nothing(files) -> None:
    """A module called `utils` has no subject, so everything ends up in it."""
    named = [path for path in files if path.endswith(".py")]
    assert not [
        path
        for path in named
        if EMPTY_NAMES & {part.removesuffix(".py") for part in path.split("/")}
    ]


OLDER_PROSE = tuple(
    f"objstore/{name}"
    for name in (
        *(
            "admin/",
            "api/",
            "cli/",
            "config/",
            "console/",
            "iam/",
            "jobs/",
            "node_management/",
            "health/",
            "etcd/",
        ),
        *("model/", "observability/", "rpc/", "s3/", "server/", "service/", "testing/"),
    )
)
"""The packages whose comments are rewritten when their code changes. Remove one as soon as it passes."""
NONSTANDARD = re.compile(
    r"\b(whoever|somebody|nobody|anybody|everybody|catalogues?|anew|under way|takes? note|patience"
    r"|look-ups?|keeper|tell whether|he|his|him)\b",
    re.IGNORECASE,
)


def lines_of(root, paths):
    """Yield the place and the text of each line in the Python and Markdown files among `paths`."""
    for path in paths:
        if path.endswith((".py", ".md")):
            for number, line in enumerate((root / path).read_text("utf-8").splitlines(), 1):
                yield f"{path}:{number}", line.strip()


def test_the_source_uses_standard_terms(root, files) -> None:
    """Name the actor, and write catalog, again, in flight, record, timeout, lookup and coordinator."""
    paths = [p for p in files if p.startswith("objstore/") and not p.startswith(OLDER_PROSE)]
    paths += [p for p in files if p.startswith("objstore/testing/process/")]
    assert not [(at, line) for at, line in lines_of(root, paths) if NONSTANDARD.search(line)]


WITH_SNAPSHOTS = (
    "objstore/setup/",
    *(f"objstore/{name}/" for name in ("admin", "api", "cli", "console", "iam", "iceberg", "jobs")),
    *(f"objstore/{name}/" for name in ("model", "policy", "s3", "server", "service", "testing")),
    *(f"objstore/metadata/{name}" for name in ("sqlite/", "state_machine/", "DESIGN.md")),
    *(f"objstore/metadata/{name}.py" for name in ("catalog", "lookups", "routing")),
    "objstore/metadata/replicas/reads/follower_reads.py",
    *(f"objstore/integrity/{name}" for name in ("scrub/", "remedies.py", "store_")),
)
"""The code that handles bucket snapshots or Iceberg's table snapshots, where the word needs no qualifier."""
QUALIFIED_SNAPSHOT = re.compile(r"\b(bucket|table|etcd|VM|filesystem) snapshot", re.IGNORECASE)
FOREIGN_SNAPSHOT = re.compile(
    r"InstallSnapshot|snapshot_follows|message\.snapshot\b|snapshot: ReplicaImage"  # the released wire format
    r"|objstore_metadata_snapshot_rows"  # a released metric
    r'|"[.#]snapshots?"'  # the directories of file servers
    r"|a snapshot, in Raft|replica image \| snapshot"  # the definitions of our term
)
OTHER_SNAPSHOT = re.compile(
    r"\b(raft|raft-style|partition|replica|catalog|database|consistent)('s)?[ _]snapshot"
    r"|snapshot[ _](transfer|sender|receiver|of (a|the) (partition|catalog|database))",
    re.IGNORECASE,
)


def test_a_snapshot_is_a_bucket_snapshot(root, files) -> None:
    """Write replica image, control-store dump, database copy or read transaction. Qualify the snapshots of other systems."""
    paths = [p for p in files if p.startswith(("objstore/", "docs/", "ARCHITECTURE.md"))]
    found = []
    for at, line in lines_of(root, paths):
        if "snapshot" in line.lower():
            rest = QUALIFIED_SNAPSHOT.sub("", FOREIGN_SNAPSHOT.sub("", line))
            may_be_bare = at.startswith((*WITH_SNAPSHOTS, "docs/", "ARCHITECTURE.md"))
            if OTHER_SNAPSHOT.search(rest) or ("snapshot" in rest.lower() and not may_be_bare):
                found.append((at, line))
    assert not found
    named = [p for p in paths if p.startswith("objstore/") and "snapshot" in p]
    assert not [p for p in named if not p.startswith(WITH_SNAPSHOTS) or OTHER_SNAPSHOT.search(p)]
