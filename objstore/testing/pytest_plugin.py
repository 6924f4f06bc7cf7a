"""The pytest plugin: fixtures for tests that need a real S3 server. Nothing is loaded or started unless a test uses one.

The plugin is installed with objstore. As soon as such a test is collected, a server process warms up while collection continues.

    s3_server, objstore_server     a running server, one per session
    s3_bucket, objstore_bucket     a new bucket per test; also s3_module_bucket and s3_session_bucket
    s3_make_bucket                 a factory for any number of buckets
    s3_client                      a boto3 client for the server
    s3_client_for                  a factory for the clients of the setup file's users
    iceberg_catalog                a PyIceberg catalog with a new, empty warehouse per test
    s3_environment                 environment variables through which code finds the server as it would find AWS

The `s3_` fixtures use `s3_server`, so a suite can override that fixture with its own server.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Generator, Iterator
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary, WeakSet

import pytest

if TYPE_CHECKING:
    from objstore.testing.server import S3Server

__all__ = [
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

_QUICKLY_FORGOTTEN = ("--trash-retention-s", "0")
"""Frees the space of deleted objects immediately."""
_FROM_THE_BEGINNING = "objstore_environment"
_SETUP_FILE = "objstore_setup_file"
_USER = "objstore_user"
_INSTALLATION = "objstore_installation"
_MODES = {
    "lenient": "accept canned ACLs and lax bucket names, as moto does",
    "aws_rules": "enforce AWS's rules for bucket regions and archived objects",
    "beside_moto": "serve only S3, and leave the other AWS services to moto's mock_aws",
    "minio_dialect": "allow and deny requests as `objstore-node server` does",
}
"""Arguments of `S3Server`. Each is an ini option with the prefix `objstore_`."""
_TWO_SERVERS = (
    f"{_FROM_THE_BEGINNING} points at the built-in server, but this suite overrides s3_server. "
    "To reach your server, create clients in a test that uses s3_environment."
)
_warmed: WeakSet[pytest.Config] = WeakSet()
_planned: WeakKeyDictionary[pytest.Config, S3Server] = WeakKeyDictionary()
"""The servers of `objstore_environment`. pytest 6 has no stash, and must still load this plugin."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """Register the ini options."""
    what = (
        "set the AWS_* environment variables before test modules are imported, so "
        "that clients created at import time use the server"
    )
    parser.addini(_FROM_THE_BEGINNING, what, type="bool", default=False)
    parser.addini(_SETUP_FILE, "a setup file for the server, relative to this configuration file")
    parser.addini(_USER, "the declared user whose keys are in the AWS_* variables; root by default")
    parser.addini(_INSTALLATION, "another environment to run the server, or its objstore-node")
    for name, what in _MODES.items():
        parser.addini(f"objstore_{name}", what, type="bool", default=False)


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """Set the AWS environment before the suite is imported. The server starts when the first test requests it."""
    _choose_installation(early_config)
    if early_config.getini(_FROM_THE_BEGINNING):
        from objstore.testing.endpoint import ServerFailed  # noqa: PLC0415 - see `_new_server`

        plan = ExitStack()
        early_config.add_cleanup(plan.close)
        try:
            _planned[early_config] = server = _new_server(early_config)
        except ServerFailed as error:
            raise pytest.UsageError(str(error)) from None
        plan.callback(server.close)
        plan.enter_context(server.environment(user=early_config.getini(_USER) or None))


def pytest_configure(config: pytest.Config) -> None:
    """A plugin that a conftest.py names is loaded too late for the hook above."""
    _choose_installation(config)


def _choose_installation(config: pytest.Config) -> None:
    """The ini option also applies to the servers that the suite creates itself."""
    if place := config.getini(_INSTALLATION):
        from objstore.testing.installation import default_installation  # noqa: PLC0415 - see `_new_server`

        path = _folder(config) / Path(place).expanduser()
        is_path = path.exists() or Path(place).name != place
        config.add_cleanup((stack := ExitStack()).close)
        stack.enter_context(default_installation(str(path) if is_path else place))


def pytest_itemcollected(item: pytest.Item) -> None:
    """Start warming up a server process when the first test that needs one is collected."""
    if "objstore_server" not in getattr(item, "fixturenames", ()) or item.config in _warmed:
        return
    _warmed.add(item.config)
    if not item.config.option.collectonly:
        from objstore.testing.endpoint import ServerFailed  # noqa: PLC0415 - see below
        from objstore.testing.forks import warm_up  # noqa: PLC0415 - see below

        with suppress(ServerFailed):  # The fixture reports it.
            warm_up()


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(request: pytest.FixtureRequest) -> Generator[None, Any, None]:
    """Show the log of a suite's own server too. It is not calmed, because its fixture may have set the time on purpose."""
    outcome = yield
    is_loaded = "objstore.testing.server" in sys.modules
    if request.fixturename != "s3_server" or outcome.excinfo or not is_loaded:
        return
    from objstore.testing.pytest_reports import ServerReports  # noqa: PLC0415 - see below
    from objstore.testing.server import S3Server  # noqa: PLC0415 - see below

    server, plugins = outcome.get_result(), request.config.pluginmanager
    if isinstance(server, S3Server) and not plugins.has_plugin(str(server.log_path)):
        notice = _TWO_SERVERS if request.config in _planned else ""
        reports = ServerReports(server, calms=False, notice=notice)
        reports.warn_about_permissions(request.config)
        plugins.register(reports, str(server.log_path))
        request.addfinalizer(lambda: plugins.unregister(reports))


def _folder(config: pytest.Config) -> Path:
    """Return the directory to which the paths in ini options are relative."""
    return config.inipath.parent if config.inipath else config.rootpath


def _new_server(config: pytest.Config) -> S3Server:
    from objstore.testing.server import S3Server  # noqa: PLC0415 - nobody else shall wait for it

    modes = {name: config.getini(f"objstore_{name}") for name in _MODES}
    file = _folder(config) / path if (path := config.getini(_SETUP_FILE)) else None
    return S3Server(arguments=_QUICKLY_FORGOTTEN, syncs=False, setup_file=file, **modes)


@pytest.fixture(scope="session")
def objstore_server(pytestconfig: pytest.Config) -> Iterator[S3Server]:
    """Provide one running server for the whole session. It skips fsync, and failed tests show its log."""
    from objstore.testing.pytest_reports import ServerReports  # noqa: PLC0415 - see above

    with _planned.get(pytestconfig) or _new_server(pytestconfig) as server:
        reports = ServerReports(server)
        reports.warn_about_permissions(pytestconfig)
        pytestconfig.pluginmanager.register(reports, str(server.log_path))
        yield server
        pytestconfig.pluginmanager.unregister(reports)


@pytest.fixture(scope="session")
def s3_server(objstore_server: S3Server) -> S3Server:
    """Provide the running server. Override this fixture to use your own `S3Server`."""
    return objstore_server


@pytest.fixture
def objstore_bucket(objstore_server: S3Server) -> Iterator[str]:
    """Provide the name of a new, empty bucket that is deleted after the test."""
    with objstore_server.bucket() as name:
        yield name


@pytest.fixture
def s3_bucket(s3_server: S3Server) -> Iterator[str]:
    """Provide the name of a new, empty bucket that is deleted after the test."""
    with s3_server.bucket() as name:
        yield name


@pytest.fixture(scope="module")
def s3_module_bucket(s3_server: S3Server) -> Iterator[str]:
    """Provide the name of a bucket that the tests of a module share."""
    with s3_server.bucket() as name:
        yield name


@pytest.fixture(scope="session")
def s3_session_bucket(s3_server: S3Server) -> Iterator[str]:
    """Provide the name of a bucket that all tests share."""
    with s3_server.bucket() as name:
        yield name


@pytest.fixture
def s3_make_bucket(s3_server: S3Server) -> Iterator[Callable[..., str]]:
    """Provide a function that creates a bucket, by default with a unique name. The buckets are deleted after the test."""
    with ExitStack() as stack:
        yield lambda name="": stack.enter_context(s3_server.bucket(name))


@pytest.fixture
def s3_client(s3_server: S3Server) -> Iterator[Any]:
    """Provide a boto3 client for the server that ignores local AWS profiles and proxies."""
    client = s3_server.client()
    yield client
    client.close()


@pytest.fixture
def s3_client_for(s3_server: S3Server) -> Iterator[Callable[..., Any]]:
    """Provide a function that returns a boto3 client for a user or service account of the setup file."""
    with ExitStack() as stack:
        yield lambda user, **more: stack.enter_context(closing(s3_server.client(user=user, **more)))


@pytest.fixture
def iceberg_catalog(s3_server: S3Server) -> Iterator[Any]:
    """Provide a PyIceberg catalog for a new, empty warehouse that is deleted after the test. Requires the extra `iceberg`."""
    from objstore.testing.warehouses import open_catalog  # noqa: PLC0415 - see above

    with s3_server.bucket() as name, open_catalog(s3_server, name) as catalog:
        yield catalog


@pytest.fixture
def s3_environment(s3_server: S3Server, pytestconfig: pytest.Config) -> Iterator[dict[str, str]]:
    """Point the `AWS_*` environment variables at the server, so that a plain `boto3.client("s3")` uses it. Provides them."""
    with s3_server.environment(user=pytestconfig.getini(_USER) or None) as variables:
        yield variables
