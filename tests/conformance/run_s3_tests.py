"""Runs the public S3 suite (ceph/s3-tests) from a clone of it, and compares with our list. Only `--update` writes files.

    make conformance S3_TESTS=/path/to/s3-tests            compare; a test that passed once and fails now is an error
    make conformance S3_TESTS=... ARGS=--update            record the results, and generate docs/conformance.md
    make conformance S3_TESTS=... ARGS="-k multipart"      some tests only
    make conformance S3_TESTS=... ARGS="--slice 3/16"      every 16th test function of the list, from the third
    make conformance S3_TESTS=... ARGS=--cluster           the same through one node of three

Nothing of the suite is kept here but the names of its tests with our result and, for each one that does not pass, the reason.
"""

from __future__ import annotations

import argparse
import configparser
import hashlib
import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from objstore.testing import S3Server
from tests.conformance.page import write_page
from tests.conformance.results import (
    HERE,
    PASSED,
    S3_TESTS_RESULTS,
    SKIPPED,
    Reason,
    load_reasons,
    read_junit,
    read_list,
    write_list,
)
from tests.kit.machines.mixed_cluster import ROOT_KEYS, MixedCluster

ROOT = HERE.parent.parent
REASONS = HERE / "s3_tests_reasons.toml"
PYTHON = ROOT / ".venv-s3tests" / "bin" / "python"
OBJECT_FILES = ("s3tests/functional/test_headers.py", "s3tests/functional/test_s3.py")
"""Their users are accounts."""
USER_FILES = ("s3tests/functional/test_iam.py", "s3tests/functional/test_sts.py")
"""Theirs are users of one account, to whom policies can be attached."""
FILES = (*OBJECT_FILES, *USER_FILES)
USERS = ("main", "alt", "tenant", "iam", "iam root", "iam alt root")
LIFECYCLE_DAY_S = "3"
"""The lifecycle tests sleep for some days of this length. They transition objects of a few bytes."""
OPTIONS = (
    *("--enable-acls", "--signature-v2", "--kms-key", "testkey-1", "--kms-key", "testkey-2"),
    *("--lifecycle-day-s", LIFECYCLE_DAY_S, "--lifecycle-min-transition-bytes", "0"),
    *("--access-log-flush-s", "5"),  # The logging tests wait 5.5 seconds for a log object.
)
"""The suite assumes the S3 of its time, and two KMS keys. SSE-C works without TLS, because the suite connects over loopback."""


def key_of(name: str) -> str:
    """Return what the keys of a user begin with."""
    return name.replace(" ", "-")


def user_tables() -> str:
    """Return the static users that the suite signs in as."""
    return "".join(
        f'[[users]]\nname = "{name}"\naccess_key = "{key_of(name)}-access-key"\n'
        f'secret_key = "{key_of(name)}-secret-key-0001"\n'
        for name in USERS
    )


class Served(NamedTuple):
    """What the suite talks to."""

    host: str
    port: int
    client: Callable[..., Any]
    """Returns a boto3 client for a service, which is root's unless told whose."""
    access_key: str
    secret_key: str


@contextmanager
def one_server() -> Iterator[Served]:
    """Give a fresh server."""
    with S3Server(config=user_tables(), arguments=OPTIONS) as server:
        yield Served("localhost", server.port, server.client, server.access_key, server.secret_key)


@contextmanager
def one_of_three() -> Iterator[Served]:
    """Give the last node of a fresh cluster, which leads it in nothing."""
    with tempfile.TemporaryDirectory(prefix="objstore-conformance-") as folder:
        settings = Path(folder) / "objstore.toml"
        settings.write_text(user_tables())
        options = ("--config", str(settings), *OPTIONS)
        with MixedCluster(Path(folder)) as cluster:
            cluster.start_all(options=options)
            port = urlsplit(cluster.url(2)).port
            yield Served("localhost", port, partial(cluster.client, 2), *ROOT_KEYS)


def suite_config(host: str, port: int) -> configparser.ConfigParser:
    """Return the suite's own configuration for our server."""
    config = configparser.ConfigParser(interpolation=None)
    config["DEFAULT"] = {
        "host": host,
        "port": str(port),
        "is_secure": "False",
        "ssl_verify": "False",
    }
    config["fixtures"] = {
        "bucket prefix": "s3t-{random}-",
        "iam name prefix": "s3-tests-",
        "iam path prefix": "/s3-tests/",
    }
    for name in USERS:
        section = name if name.startswith("iam") else f"s3 {name}"
        config[section] = {
            "display_name": name,
            "user_id": hashlib.sha256(f"objstore user {name}".encode()).hexdigest(),
            "email": f"{name}@example.com",
            "access_key": f"{key_of(name)}-access-key",
            "secret_key": f"{key_of(name)}-secret-key-0001",
        }
    config["s3 main"]["api_name"] = ""
    config["s3 main"]["lc_debug_interval"] = LIFECYCLE_DAY_S
    config["s3 main"]["storage_classes"] = "REDUCED_REDUNDANCY,STANDARD_IA"
    config["s3 tenant"]["tenant"] = "testx"
    return config


def with_users(config: configparser.ConfigParser, server: Served) -> configparser.ConfigParser:
    """Make two of the suite's users users of a third one's account, and root the one who has issuers of tokens."""
    account = config["iam"]
    keys = {
        "aws_access_key_id": account["access_key"],
        "aws_secret_access_key": account["secret_key"],
    }
    iam = server.client("iam", **keys)
    listing = {"Effect": "Allow", "Action": "s3:ListAllMyBuckets", "Resource": "*"}
    for name in ("s3 alt", "s3 tenant"):
        user = {"UserName": config[name]["user_id"]}
        iam.create_user(**user)
        # The suite looks for buckets that were left, before and after each test.
        text = json.dumps({"Statement": listing})
        iam.put_user_policy(**user, PolicyName="lists", PolicyDocument=text)
        made = iam.create_access_key(**user)["AccessKey"]
        config[name].update(
            {
                "access_key": made["AccessKeyId"],
                "secret_key": made["SecretAccessKey"],
            }
        )
    config["s3 main"].update(account)
    root = server.client("sts").get_caller_identity()["Account"]
    keys = {"access_key": server.access_key, "secret_key": server.secret_key}
    config["iam root"].update({**keys, "user_id": root})
    return config


def run_suite(
    suite: Path,
    tests: Sequence[str],
    extra: list[str],
    serving: Callable[[], AbstractContextManager[Served]],
) -> dict[str, bool]:
    """Run the tests, each group against a fresh server; return name -> passed."""
    found: dict[str, bool] = {}
    for files in (OBJECT_FILES, USER_FILES):
        if not (chosen := [test for test in tests if test.startswith(files)]):
            continue
        scratch = Path(tempfile.mkdtemp(prefix="objstore-conformance-"))
        report = scratch / "report.xml"
        with serving() as server:
            config = suite_config(server.host, server.port)
            if files is USER_FILES:
                config = with_users(config, server)
            conf = scratch / "s3tests.conf"
            with conf.open("w") as file:
                config.write(file)
            command = [
                str(PYTHON), "-m", "pytest", *chosen, "-q", "--timeout", "120", "-p", "no:cacheprovider",
                "--tb=line", f"--junitxml={report}", *extra,
            ]  # fmt: skip
            variables = os.environ | {"S3TEST_CONF": str(conf)}
            subprocess.run(command, cwd=suite, env=variables, check=False)
        results = read_junit(report).items()
        found |= {name: result == PASSED for name, result in results if result != SKIPPED}
    return found


def markers_of(suite: Path) -> dict[str, set[str]]:
    """Return the markers that stand above each test of the suite."""
    found: dict[str, set[str]] = {}
    for file in FILES:
        pending: set[str] = set()
        for line in (suite / file).read_text().splitlines():
            if match := re.match(r"@pytest\.mark\.(\w+)", line):
                pending.add(match[1])
            elif match := re.match(r"def (test_\w+)", line):
                found[f"{Path(file).stem}::{match[1]}"] = pending
                pending = set()
    return found


def explain(name: str, markers: set[str], reasons: list[Reason]) -> tuple[str, str]:
    """Return kind and text of the reason for a test that does not pass."""
    short = name.rsplit("::", maxsplit=1)[-1]
    for reason in reasons:
        if reason.fits(short, markers):
            return reason.kind, reason.text
    return "unknown", "not explained"


def function_of(name: str) -> str:
    """Return pytest's ID of the function of a listed test."""
    return "s3tests/functional/" + name.partition("[")[0].replace("::", ".py::")


def slice_of(names: Iterable[str], text: str) -> list[str]:
    """Return the test functions of the slice `N/COUNT`."""
    number, count = map(int, text.split("/"))
    if not 1 <= number <= count:
        raise ValueError(text)
    return sorted(set(map(function_of, names)))[number - 1 :: count]


def main(arguments: list[str]) -> int:
    """Run, compare, write."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("suite", type=Path, help="clone of ceph/s3-tests")
    parser.add_argument("--update", action="store_true", help="take today's results as the list")
    parser.add_argument("--cluster", action="store_true", help="talk to one node of three")
    before = read_list(S3_TESTS_RESULTS)
    parser.add_argument("--slice", type=lambda text: slice_of(before, text), metavar="N/COUNT")
    args, extra = parser.parse_known_args(arguments)
    if args.update and (extra or args.cluster or args.slice):
        parser.error("--update needs all tests, on one server")
    if not (args.suite / FILES[1]).exists():
        print(f"{args.suite} is no clone of ceph/s3-tests", file=sys.stderr)
        return 2
    serving = one_of_three if args.cluster else one_server
    found = run_suite(args.suite.resolve(), args.slice or FILES, extra, serving)
    expected = [name for name in before if not args.slice or function_of(name) in args.slice]
    # A test that was skipped or did not run is lost too.
    lost = [
        n for n in (found if extra else expected) if before.get(n) == PASSED and not found.get(n)
    ]
    gained = sorted(
        name for name, passed in found.items() if passed and before.get(name) != "passed"
    )
    print(f"{sum(found.values())} passed, {len(found) - sum(found.values())} failed")
    for name in lost:
        print(f"LOST   {name}")
    for name in gained:
        print(f"GAINED {name}")
    if args.update:
        markers, reasons = markers_of(args.suite), load_reasons(REASONS)
        rows = {
            name: ("passed", "") if passed else explain(name, markers.get(name, set()), reasons)
            for name, passed in sorted(found.items())
        }
        commit = subprocess.run(
            ["git", "-C", str(args.suite), "log", "-1", "--format=%h of %as"],
            capture_output=True, text=True, check=False,
        ).stdout.strip()  # fmt: skip
        texts = {n: k if k == PASSED else f"{k}: {t}" for n, (k, t) in rows.items()}
        write_list(S3_TESTS_RESULTS, commit or "unknown", texts)
        write_page()
        for name, (kind, _) in rows.items():
            if kind == "unknown":
                print(f"NOT EXPLAINED {name}")
    return 1 if lost and not args.update else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
