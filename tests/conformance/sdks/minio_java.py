"""The functional tests of minio-java, with the SDK from Maven Central.

`DIR/minio-java-TAG/` must be a checkout of that tag, with the compiled classes of `functional/` in `classes/`.
A result is one case that the suite logs, or a top-level test that logs none. A case fails if the SDK logs a warning during it,
because the SDK reports some unreadable responses only that way.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

from tests.conformance.results import FAILED, PASSED, SKIPPED
from tests.conformance.sdks.case_results import case_results
from tests.conformance.sdks.maven import fetch_jars
from tests.conformance.sdks.python_environment import DRIVERS
from tests.conformance.sdks.suite import Server, Suite, SuiteError

_STATUSES = {"PASS": PASSED, "FAIL": FAILED, "NA": SKIPPED}
_WEBHOOK_PORT = 9100
_WEBHOOK = {
    "MINIO_NOTIFY_WEBHOOK_ENABLE_suite": "on",
    "MINIO_NOTIFY_WEBHOOK_ENDPOINT_suite": f"http://{Server.host}:{_WEBHOOK_PORT}/",
}
_JUNIT_5 = "org.junit.jupiter:junit-jupiter-api:5.14.3"
_VERSION_8_CLASSES = ("FunctionalTest", "TestMinioAdminClient")


@dataclass(frozen=True)
class Release:
    version: str
    tag: str
    """The tag that the tests come from."""
    classes: tuple[str, ...]
    libraries: tuple[str, ...]

    @property
    def suite(self) -> Suite:
        name = f"minio-java-{self.version.rpartition('.')[0]}"
        return Suite(
            name, self.version, self.prepare, self.run, tls=True, kms=True, variables=_WEBHOOK
        )

    def paths(self, directory: Path) -> tuple[Path, Path]:
        """Return the checkout, and the directory of the jars."""
        return directory / f"minio-java-{self.tag}", directory / f"jars-minio-{self.version}"

    def prepare(self, directory: Path) -> None:
        checkout, jars = self.paths(directory)
        fetch_jars((f"io.minio:minio:{self.version}", *self.libraries), jars)
        for name in self.classes:
            for file in (f"functional/{name}.java", f"classes/{name}.class"):
                if not (checkout / file).is_file():
                    raise SuiteError(
                        f"{checkout / file} is missing. {checkout} must be a checkout of github.com/minio/minio-java at the tag "
                        f"{self.tag}, with the compiled classes of functional/ in classes/. Their libraries are in {jars}; "
                        "javac also needs com.github.spotbugs:spotbugs-annotations."
                    )

    def tests(self, checkout: Path) -> Iterator[str]:
        """Yield the top-level tests in the order in which the suite calls them, because some depend on earlier ones."""
        for name in self.classes:
            source = (checkout / "functional" / f"{name}.java").read_text()
            for body in re.findall(r"void run(?:Bucket|Object|Admin)Tests\(\)[^}]*", source):
                yield from (f"{name}.{test}" for test in re.findall(r"(\w+)\(\);", body))

    def run(self, directory: Path, server: Server) -> dict[str, str]:
        checkout, jars = self.paths(directory)
        for name, size in (("datafile-1-kB", 1 << 10), ("datafile-6-MB", 6 << 20)):
            (server.scratch / name).write_bytes(os.urandom(size))
        variables = os.environ | {
            "MINT_MODE": "full",
            "RUN_ON_FAIL": "1",
            "MINT_DATA_DIR": str(server.scratch),
            "MINT_KEY_ID": server.kms_key,
            "MINIO_JAVA_TEST_SQS_ARN": "arn:minio:sqs::suite:webhook",
        }
        command = ["java", "-cp", f"{checkout}/classes:{jars}/*", DRIVERS / "JavaDriver.java"]
        command += [server.url, server.access_key, server.secret_key, *self.tests(checkout)]
        with _webhook():
            output = subprocess.check_output(
                command, cwd=server.scratch, env=variables, text=True, timeout=1800
            )
        return case_results(self.suite, server, _read_log(output))


def _read_log(output: str) -> Iterator[tuple[str, str]]:
    """Yield the name and result of each case. The suite writes JSON lines, and the driver writes the lines with `@`."""
    for section in output.split("@start ")[1:]:
        test, *lines = section.splitlines()
        has_cases = has_warning = False
        for line in lines:
            entry = json.loads(line) if line.startswith('{"name"') else {}
            if entry.get("status") != "PASS" and line != "@returned":
                print(f"{test}: {line[:400]}")  # noqa: T201 - the details of a failure
            has_warning |= line.startswith("@warning")
            if entry:
                result = FAILED if has_warning else _STATUSES[entry["status"]]
                yield f"{test} {entry.get('args', '')}".strip(), result
                has_cases, has_warning = True, False
        if has_warning or "@returned" not in lines:
            yield test, FAILED
        elif not has_cases:
            yield test, PASSED


@contextmanager
def _webhook() -> Iterator[None]:
    """Accept events, so that the notification tests have a target."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response_only(204)
            self.end_headers()

    with ThreadingHTTPServer((Server.host, _WEBHOOK_PORT), Handler) as listener:
        Thread(target=listener.serve_forever).start()
        try:
            yield
        finally:
            listener.shutdown()


# The POMs since 8.6.0 name OkHttp's multiplatform artifact, which is empty for Maven.
_RELEASES = (
    Release(
        "8.5.17",
        "8.5.17",
        _VERSION_8_CLASSES,
        ("io.minio:minio-admin:8.5.17", "junit:junit:4.13.2"),
    ),
    Release(
        "8.6.0",
        "8.6.0",
        _VERSION_8_CLASSES,
        ("io.minio:minio-admin:8.6.0", "com.squareup.okhttp3:okhttp-jvm:5.1.0", _JUNIT_5),
    ),
    # Without the admin tests: we found no release 9 of minio-admin on Maven Central.
    Release(
        "9.0.4", "9.0.3", ("TestMinioClient",), ("com.squareup.okhttp3:okhttp-jvm:5.3.2", _JUNIT_5)
    ),
)
SUITES = tuple(release.suite for release in _RELEASES)
