"""The fixtures that users get by installing objstore."""

from __future__ import annotations

import subprocess
import sys

import boto3
import pytest

from objstore.testing import pytest_plugin
from objstore.testing.pytest_reports import ServerReports
from objstore.testing.raw_client import RawCall, RawClient


@pytest.fixture
def shell_of_a_developer(monkeypatch, tmp_path, closed_address):
    """A profile that this machine does not know, keys and an endpoint of somewhere else, a proxy, and accelerated transfers."""
    (tmp_path / "config").write_text("[default]\ns3 =\n    use_accelerate_endpoint = true\n")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "config"))
    monkeypatch.setenv("AWS_PROFILE", "work")
    monkeypatch.setenv("AWS_SESSION_TOKEN", "old")
    monkeypatch.setenv("AWS_ENDPOINT_URL_S3", f"http://{closed_address}")
    monkeypatch.setenv("HTTP_PROXY", f"http://{closed_address}")
    monkeypatch.setattr(boto3, "DEFAULT_SESSION", None)


def test_fixtures_are_what_the_plugin_offers():
    """Their names are in other people's tests."""
    assert pytest_plugin.__all__ == [
        "iceberg_catalog",
        "objstore_bucket",
        "objstore_server",
        "s3_bucket",
        "s3_client",
        "s3_client_for",
        "s3_environment",
        "s3_make_bucket",
        "s3_module_bucket",
        "s3_server",
        "s3_session_bucket",
    ]


def test_a_suite_may_name_the_plugin_itself(pytestconfig):
    """As one has to where pytest looks for none; on other machines it is there already, and pytest refuses a second name."""
    name = pytest_plugin.__name__
    pytestconfig.pluginmanager.import_plugin(name)
    assert pytestconfig.pluginmanager.get_plugin(name) is pytest_plugin


def test_who_does_not_use_it_does_not_wait_for_it():
    """Every pytest of an environment loads the plugin, also for suites that never ask for a server."""
    code = "import pytest, sys; known = {*sys.modules}; import objstore.testing.pytest_plugin as plugin; "
    code += "print(*sorted({*sys.modules} - known))"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["objstore", "objstore.testing", "objstore.testing.pytest_plugin"]


@pytest.fixture
def gone_afterwards(s3_client):
    """Take names of buckets that must be gone once the fixtures have ended that made them."""
    seen = set()
    yield seen
    assert seen
    assert not seen & {bucket["Name"] for bucket in s3_client.list_buckets()["Buckets"]}


def test_each_test_has_a_bucket(
    shell_of_a_developer, s3_client, gone_afterwards, s3_bucket, objstore_bucket
):
    """Under the short name and the long one, whatever the shell is set up for. Thousands of tests must not fill one server."""
    assert s3_bucket != objstore_bucket
    for bucket in (s3_bucket, objstore_bucket):
        assert s3_client.list_objects_v2(Bucket=bucket)["KeyCount"] == 0
        s3_client.put_object(Bucket=bucket, Key="k", Body=b"v")
    gone_afterwards.update((s3_bucket, objstore_bucket))


def test_code_finds_the_server_by_itself(shell_of_a_developer, s3_environment, s3_make_bucket):
    """Code under test need not be changed: it finds what it would find on AWS, and only that."""
    client = boto3.client("s3")
    try:
        assert s3_make_bucket("photos") == "photos"
        names = {bucket["Name"] for bucket in client.list_buckets()["Buckets"]}
        assert {"photos", s3_make_bucket()} - names != {"photos"}
        assert client.meta.region_name == s3_environment["AWS_REGION"]
    finally:
        client.close()


def test_wider_buckets_last(s3_module_bucket, s3_session_bucket, s3_server):
    """Tests that only read share what took long to upload."""
    with RawClient.of(s3_server) as client:
        for name in (s3_module_bucket, s3_session_bucket):
            assert client.send(client.signed(RawCall("HEAD", f"/{name}"))).status == 200


def test_log_of_the_server_is_in_the_report_of_a_failure(tmp_path):
    """Why a request failed stands there, and only what belongs to this test."""

    class Server:
        log_path = tmp_path / "log"
        has_ended = True

    class Report:
        def __init__(self, failed):
            self.failed, self.sections = failed, []

        def get_result(self):
            return self

    def made(reports, report):
        hook = reports.pytest_runtest_makereport()
        next(hook)
        with pytest.raises(StopIteration):
            hook.send(report)
        return report.sections

    Server.log_path.write_text("of an earlier test\n")
    reports = ServerReports(Server)
    reports.pytest_runtest_logstart()
    assert made(reports, Report(failed=True)) == []
    with Server.log_path.open("a") as log:
        log.write("drive failed\n")
    assert made(reports, Report(failed=False)) == []
    assert made(reports, Report(failed=True)) == [("objstore server log", "drive failed")]


OWN_SERVER = """
import pytest
from objstore.testing import S3Server
from objstore.testing.raw_client import RawCall, RawClient

@pytest.fixture(scope="session")
def s3_server():
    with S3Server(syncs=False) as server:
        server.fail("ListBuckets", "AccessDenied")
        yield server

def test_fails(s3_server):
    with s3_server.log_path.open("a") as log:
        log.write("drive failed")
    assert False

def test_keeps_its_arrangements(s3_server):
    with RawClient.of(s3_server) as client:
        assert client.send(client.signed(RawCall("GET", "/"))).status == 403

class TestFixtureOfAnotherPlugin:
    @pytest.fixture
    def s3_server(self):
        return "another"

    def test_is_left_alone(self, s3_server):
        assert s3_server == "another"
"""


def test_overridden_server_is_in_the_report_and_keeps_its_arrangements(tmp_path, monkeypatch):
    (tmp_path / "test_own.py").write_text(OWN_SERVER)
    (tmp_path / "pytest.ini").write_text("[pytest]\nobjstore_environment = true\n")
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    command = [sys.executable, "-m", "pytest", "-p", pytest_plugin.__name__, "--assert=plain"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert "1 failed, 2 passed" in done.stdout
    assert done.stdout.count("objstore server log") == 1
    assert "this suite overrides s3_server" in done.stdout
