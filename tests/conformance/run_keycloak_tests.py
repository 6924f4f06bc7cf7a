"""Runs the tests of ceph/s3-tests that need Keycloak, and compares the results with `keycloak_tests.txt`.

Copy `keycloak_realm.json` to `data/import/quickstart-realm.json` of an unpacked Keycloak, then:

    bin/kc.sh start-dev --import-realm --http-host 127.0.0.1 --http-relative-path /auth
    make conformance-keycloak S3_TESTS=/path/to/s3-tests

The tests assume two things that hold only for Ceph: its form of ARNs (no account ID), and providers without client IDs. They run
from a temporary copy in which both are adapted, each against a fresh server, because a failed test leaves its provider behind.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
import tempfile
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urlencode

import jwt

from tests.conformance.results import KEYCLOAK_RESULTS, read_list
from tests.conformance.run_s3_tests import PYTHON, one_server, suite_config

REALM = "quickstart"
FILE = "s3tests/functional/test_sts.py"
AUDIENCE = "account"
"""Of Keycloak's access tokens."""


def fetch_token(**grant: str) -> str:
    """Return an access token from Keycloak, at the address that the suite has built in."""
    form = urlencode({"client_id": "my_client", "client_secret": "client-secret", **grant})
    kind = {"Content-Type": "application/x-www-form-urlencoded"}
    with closing(HTTPConnection("localhost", 8080, timeout=60)) as connection:
        connection.request(
            "POST", f"/auth/realms/{REALM}/protocol/openid-connect/token", form, kind
        )
        return json.load(connection.getresponse())["access_token"]


def token_settings() -> dict[str, str]:
    """Return the suite's `webidentity` section, with fresh tokens."""
    token = fetch_token(grant_type="client_credentials")
    claims = jwt.decode(token, options={"verify_signature": False})
    return {
        "token": token,
        "user_token": fetch_token(grant_type="password", username="ann", password="ann-password"),
        "aud": AUDIENCE,
        "sub": claims["sub"],
        "azp": claims["azp"],
        "thumbprint": "0" * 40,
        "KC_REALM": REALM,
    }


def adapted(source: str, account: str) -> str:
    """Return the text of the tests with ARNs in AWS's form and a client ID in each provider."""
    source = source.replace("arn:aws:iam:::assumed-role", f"arn:aws:sts::{account}:assumed-role")
    source = source.replace("arn:aws:iam:::", f"arn:aws:iam::{account}:")
    source = source.replace("clientids = []", f"clientids = [{AUDIENCE!r}]")
    return source.replace("ThumbprintList=[", f"ClientIDList=[{AUDIENCE!r}], ThumbprintList=[")


def run_test(name: str, source: str, copy: Path) -> bool:
    """Run one test as root, whose account alone can have providers; return whether it passed."""
    with one_server() as server:
        account = server.client("sts").get_caller_identity()["Account"]
        (copy / FILE).write_text(adapted(source, account))
        config = suite_config(server.host, server.port)
        config["iam"].update(access_key=server.access_key, secret_key=server.secret_key)
        config["webidentity"] = token_settings()
        with (copy / "s3tests.conf").open("w") as file:
            config.write(file)
        test = f"{FILE}::{name.partition('::')[2]}"
        command = [str(PYTHON), "-m", "pytest", test, "-q", "--tb=short", "--disable-warnings"]
        variables = os.environ | {"S3TEST_CONF": str(copy / "s3tests.conf")}
        return subprocess.run(command, cwd=copy, env=variables, check=False).returncode == 0


def main() -> int:
    """Run the tests; fail if any result differs from the list."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("suite", type=Path, help="clone of ceph/s3-tests")
    suite = parser.parse_args().suite
    expected = read_list(KEYCLOAK_RESULTS)
    with tempfile.TemporaryDirectory(prefix="objstore-conformance-") as folder:
        copy = shutil.copytree(suite, Path(folder) / "suite", ignore=shutil.ignore_patterns(".git"))
        source = (suite / FILE).read_text()
        found = {name: run_test(name, source, copy) for name in expected}
    print(f"{sum(found.values())} of {len(found)} passed")
    changed = [name for name, passed in found.items() if passed != (expected[name] == "passed")]
    for name in changed:
        print(f"{'GAINED' if found[name] else 'LOST  '} {name}")
    return 1 if changed else 0


if __name__ == "__main__":
    sys.exit(main())
