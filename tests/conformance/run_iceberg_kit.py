"""Runner for Iceberg's REST compatibility kit. It compares the results with `iceberg_kit.txt`.

    make conformance-iceberg SUITES=DIR [ARGS=--update]

The kit is installed from Maven Central into DIR, which is outside the repository, and runs without network access.
Exit code: 0 if no test that passed before is lost and every failure has a reason in `iceberg_kit.toml`, otherwise 1.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

from objstore.testing import S3Server
from objstore.testing.warehouses import catalog_properties, make_warehouse
from tests.conformance import results
from tests.conformance.results import FAILED, HERE, PASSED
from tests.conformance.sdks.maven import fetch_jars
from tests.conformance.sdks.namespace import (
    enable_loopback,
    isolated_environment,
    isolating_command,
)

VERSION = "1.11.0"
RESULTS = HERE / "iceberg_kit.txt"
REASONS = results.load_reasons(HERE / "iceberg_kit.toml")
_ICEBERG = (
    "core",
    "aws",
    "aws-bundle",
    "api:tests",
    "core:tests",
    "open-api:tests",
    "open-api:test-fixtures",
)
_ARTIFACTS = (
    *(
        f"org.apache.iceberg:iceberg-{name}:{VERSION}:{classifier}"
        for name, _, classifier in (one.partition(":") for one in _ICEBERG)
    ),
    "org.junit.platform:junit-platform-console-standalone:1.14.3",
    "org.assertj:assertj-core:3.27.7",
    "org.apache.hadoop:hadoop-client-api:3.4.2",
    "org.apache.hadoop:hadoop-client-runtime:3.4.2",
)


def run_kit(jars: Path, scratch: Path) -> dict[str, str]:
    """Return the result of each test. Clients have only the credentials that the catalog vends."""
    subprocess.run(
        ["javac", "-proc:none", "-cp", f"{jars}/*", "-d", scratch, HERE / "IcebergKit.java"],
        check=True,
    )
    with S3Server(buckets="lake", syncs=False) as server:
        make_warehouse(server, "lake")
        settings = catalog_properties(server, "lake") | {
            "io-impl": "org.apache.iceberg.aws.s3.S3FileIO"
        }
        settings |= {"rck.requires-namespace-create": "true", "rck.supports-names-with-dot": "true"}
        variables = {
            f"CATALOG_{name.replace('-', '__').replace('.', '_')}": value
            for name, value in settings.items()
        }
        variables |= {
            "AWS_REGION": server.region,
            "AWS_ENDPOINT_URL": server.endpoint_url,
            "AWS_EC2_METADATA_DISABLED": "true",
        }
        command = [
            "java",
            "-XX:TieredStopAtLevel=1",
            "-XX:+UseSerialGC",
            "-Drck.local=false",
            f"-Duser.home={scratch}",
        ]
        command += [
            "-cp",
            f"{scratch}:{jars}/*",
            "org.junit.platform.console.ConsoleLauncher",
            "execute",
            f"--reports-dir={scratch}",
        ]
        command += [
            "--details=summary",
            "--select-class=IcebergKit$Tables",
            "--select-class=IcebergKit$Views",
        ]
        subprocess.run(command, env=os.environ | variables, cwd=scratch, check=False, timeout=1800)
    found = results.read_junit(scratch / "TEST-junit-jupiter.xml")
    return {
        name.removeprefix("IcebergKit$").replace("()", ""): result for name, result in found.items()
    }


def unexplained(found: dict[str, str]) -> list[str]:
    return [
        name
        for name, result in found.items()
        if result == FAILED and not any(reason.fits(name) for reason in REASONS)
    ]


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "directory", metavar="DIR", type=lambda text: Path(text).expanduser().resolve()
    )
    parser.add_argument("--update", action="store_true", help="record the results")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.directory.is_relative_to(HERE.parent.parent.resolve()):
        parser.error("DIR must be outside the repository")
    jars = args.directory / f"jars-iceberg-kit-{VERSION}"
    if not args.isolated:
        command = [
            *isolating_command(),
            sys.executable,
            "-m",
            __spec__.name,
            "--isolated",
            *sys.argv[1:],
        ]
        fetch_jars(_ARTIFACTS, jars)
        os.execvpe(command[0], command, isolated_environment())
    enable_loopback()
    with tempfile.TemporaryDirectory(prefix="conformance-") as scratch:
        found = run_kit(jars, Path(scratch))
    if args.update:
        results.write_list(RESULTS, f"Iceberg {VERSION}", found)
    recorded = results.read_list(RESULTS)
    problems = [
        f"LOST: {name}" for name, result in recorded.items() if result == PASSED != found.get(name)
    ]
    problems += [f"NOT EXPLAINED: {name}" for name in unexplained(found)]
    counts = Counter(f"{name.partition(':')[0]} {result}" for name, result in found.items())
    print(*problems, *(f"{what}: {count}" for what, count in sorted(counts.items())), sep="\n")
    return int(bool(problems))


if __name__ == "__main__":
    sys.exit(main())
