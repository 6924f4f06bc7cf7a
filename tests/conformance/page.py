"""Generator of docs/conformance.md, from the committed results and reasons."""

from __future__ import annotations

from collections import Counter

from tests.conformance.results import (
    FAILED,
    HERE,
    KEYCLOAK_RESULTS,
    PASSED,
    S3_TESTS_RESULTS,
    SKIPPED,
    load_reasons,
    read_list,
    read_title,
)
from tests.conformance.sdks.record import Record
from tests.conformance.sdks.suite import all_suites

PAGE = HERE.parent.parent / "docs" / "conformance.md"
KINDS = {
    "later": "Missing features",
    "aws": "Tests that expect something other than AWS's behavior",
    "foreign": "Ceph extensions",
    "unknown": "Not explained",
}
LISTED_TESTS_MIN = 6
"""A reason of the kind `aws` with fewer tests is only counted. The results file has it, and it restates a rule of S3."""


def render() -> str:
    lines = [
        *("# Conformance", ""),
        "These are the results of other projects' test suites against objstore.",
        "Each command fails if a test that used to pass no longer does.",
        "Numbers in parentheses refer to the rules in [S3 behavior](s3-rules.md).",
        *sdk_section(),
        *s3_tests_section(),
        *keycloak_section(),
        *iceberg_section(),
    ]
    return "\n".join(lines) + "\n"


def write_page() -> None:
    PAGE.write_text(render())


def sdk_section() -> list[str]:
    totals = []
    reasons: dict[str, list[str]] = {}
    for suite in all_suites().values():
        record = Record.load(suite)
        if not record.ours:
            continue
        gaps = record.gaps(record.ours)
        passed = [Counter(results.values())[PASSED] for results in (record.ours, record.peer)]
        totals.append(
            f"| {suite.title} | {len(record.ours | record.peer)} | {passed[0]} | {suite.peer}: {passed[1]} | {len(gaps)} |"
        )
        for text, count in Counter(gaps.values()).items():
            reasons.setdefault(text or "Not explained", []).append(f"{suite.title}: {count}")
    return [
        *("", "## Suites written for MinIO and moto", ""),
        "`make conformance-sdks SUITES=DIR` runs these suites against `objstore-node server`, or against the test kit where",
        "the peer is moto. A gap is a test that passes on the peer, but fails or skips itself on objstore.",
        "The result of each test is in `tests/conformance/sdks/results/`.",
        *(
            "",
            "| Suite | Tests | Pass on objstore | Pass on the peer | Gaps |",
            "|---|---|---|---|---|",
        ),
        *totals,
        *("", "| Gaps | Reason |", "|---|---|"),
        *(f"| {', '.join(suites)} | {text} |" for text, suites in reasons.items()),
    ]


def s3_tests_section() -> list[str]:
    results = Counter(read_list(S3_TESTS_RESULTS).values())
    lines = [
        *("", "## ceph/s3-tests", ""),
        "`make conformance S3_TESTS=DIR` runs `test_s3`, `test_headers`, `test_iam` and `test_sts` of commit",
        f"{read_title(S3_TESTS_RESULTS)}. `tests/conformance/{S3_TESTS_RESULTS.name}` has the reason for each failure.",
        "",
        f"**{results[PASSED]} of {results.total()} tests pass.**",
    ]
    for kind, title in KINDS.items():
        prefix = f"{kind}: "
        found = [(n, t.removeprefix(prefix)) for t, n in results.items() if t.startswith(prefix)]
        if found:
            lines += ["", f"### {title}", "", "| Tests | Reason |", "|---|---|"]
            least = LISTED_TESTS_MIN if kind == "aws" else 1
            lines += [f"| {n} | {text} |" for n, text in sorted(found, reverse=True) if n >= least]
            if rest := [n for n, _ in found if n < least]:
                lines.append(f"| {sum(rest)} | {len(rest)} other reasons, listed in that file |")
    return lines


def keycloak_section() -> list[str]:
    """Return the lines about the tests that `run_keycloak_tests` runs."""
    results = Counter(read_list(KEYCLOAK_RESULTS).values())
    total, passed = results.total(), results.pop("passed", 0)
    return [
        *("", "### With Keycloak", ""),
        f"{total} of the tests above need Keycloak. They also assume Ceph's form of ARNs and providers without",
        "client IDs. `make conformance-keycloak S3_TESTS=DIR` adapts both and runs them against",
        "a local Keycloak; `tests/conformance/run_keycloak_tests.py` describes the setup.",
        "",
        f"**{passed} of these {total} pass** with Keycloak 26.5.6. They are not part of the total above.",
        *("", "| Tests | Reason |", "|---|---|"),
        *(f"| {count} | {text} |" for text, count in results.most_common()),
    ]


def iceberg_section() -> list[str]:
    file = HERE / "iceberg_kit.txt"
    results = read_list(file)
    counts = Counter(results.values())
    failed = [name for name, result in results.items() if result == FAILED]
    return [
        *("", "## Iceberg", ""),
        f"`make conformance-iceberg SUITES=DIR` runs the REST compatibility kit of {read_title(file)},",
        "for tables and views, with vended credentials.",
        f"**{counts[PASSED]} of {counts.total()} tests pass.** {counts[SKIPPED]} are skipped:",
        "the kit disables one, and the others need a namespace without a name.",
        *("", "| Tests | Reason |", "|---|---|"),
        *(
            f"| {sum(map(reason.fits, failed))} | {reason.text} |"
            for reason in load_reasons(file.with_suffix(".toml"))
        ),
    ]


if __name__ == "__main__":
    write_page()
