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

_NO_TRASH_RETENTION = ("--trash-retention-s", "0")
"""Frees the space of deleted objects immediately."""
_ENVIRONMENT_OPTION = "objstore_environment"
_SETUP_FILE_OPTION = "objstore_setup_file"
_USER_OPTION = "objstore_user"
_INSTALLATION_OPTION = "objstore_installation"
_MODES = {
    "lenient": "accept canned ACLs and lax bucket names, as moto does",
    "aws_rules": "enforce AWS's rules for bucket regions and archived objects",
    "beside_moto": "serve only S3, and leave the other AWS services to moto's mock_aws",
    "minio_dialect": "allow and deny requests as `objstore-node server` does",
}
"""Arguments of `S3Server`. Each is an ini option with the prefix `objstore_`."""
_TWO_SERVERS_NOTICE = (
    f"{_ENVIRONMENT_OPTION} points at the built-in server, but this suite overrides s3_server. "
    "To reach your server, create clients in a test that uses s3_environment."
)
_warmed_configs: WeakSet[pytest.Config] = WeakSet()
"""The pytest runs that have already collected a test that needs the server."""
_early_servers: WeakKeyDictionary[pytest.Config, S3Server] = WeakKeyDictionary()
"""The servers that `objstore_environment` creates before collection. pytest 6 has no stash, and must still load this plugin."""


def pytest_addoption(parser: pytest.Parser) -> None:
    """Register the ini options."""
    help_text = (
        "set the AWS_* environment variables before test modules are imported, so "
        "that clients created at import time use the server"
    )
    parser.addini(_ENVIRONMENT_OPTION, help_text, type="bool", default=False)
    parser.addini(
        _SETUP_FILE_OPTION, "a setup file for the server, relative to this configuration file"
    )
    parser.addini(
        _USER_OPTION, "the declared user whose keys are in the AWS_* variables; root by default"
    )
    parser.addini(
        _INSTALLATION_OPTION, "another environment to run the server, or its objstore-node"
    )
    for name, help_text in _MODES.items():
        parser.addini(f"objstore_{name}", help_text, type="bool", default=False)


@pytest.hookimpl(tryfirst=True)
def pytest_load_initial_conftests(early_config: pytest.Config) -> None:
    """With the option `objstore_environment`, point the AWS variables at the server before the suite is imported.

    The server is only created here, which fixes its port. It starts when the first test requests it.
    """
    _choose_installation(early_config)
    if not early_config.getini(_ENVIRONMENT_OPTION):
        return
    from objstore.testing.endpoint import ServerFailed  # noqa: PLC0415 - see `_new_server`

    cleanup = ExitStack()
    early_config.add_cleanup(cleanup.close)
    try:
        server = _new_server(early_config)
    except ServerFailed as error:
        raise pytest.UsageError(str(error)) from None
    _early_servers[early_config] = server
    cleanup.callback(server.close)
    user = early_config.getini(_USER_OPTION) or None
    cleanup.enter_context(server.environment(user=user))


def pytest_configure(config: pytest.Config) -> None:
    """Apply the option `objstore_installation`, also if a conftest.py loads this plugin after `pytest_load_initial_conftests`."""
    _choose_installation(config)


def _choose_installation(config: pytest.Config) -> None:
    """Make the option `objstore_installation` the default for all servers of this run, also those that the suite creates."""
    place = config.getini(_INSTALLATION_OPTION)
    if not place:
        return
    from objstore.testing.installation import default_installation  # noqa: PLC0415 - see `_new_server`

    # A path is relative to the ini file. A bare name that does not exist there is searched on PATH.
    path = _ini_folder(config) / Path(place).expanduser()
    is_bare_name = Path(place).name == place
    if path.exists() or not is_bare_name:
        place = str(path)
    cleanup = ExitStack()
    config.add_cleanup(cleanup.close)
    cleanup.enter_context(default_installation(place))


def pytest_itemcollected(item: pytest.Item) -> None:
    """Start warming up a server process when the first test that needs one is collected."""
    needs_server = "objstore_server" in getattr(item, "fixturenames", ())
    if not needs_server or item.config in _warmed_configs:
        return
    _warmed_configs.add(item.config)
    if not item.config.option.collectonly:
        from objstore.testing.endpoint import ServerFailed  # noqa: PLC0415 - see `_new_server`
        from objstore.testing.forks import warm_up  # noqa: PLC0415 - see `_new_server`

        with suppress(ServerFailed):  # The fixture reports it.
            warm_up()


@pytest.hookimpl(hookwrapper=True)
def pytest_fixture_setup(request: pytest.FixtureRequest) -> Generator[None, Any, None]:
    """If a suite overrides `s3_server` with its own `S3Server`, show that server's log in the reports of failed tests too.

    Its faults and clock are not reset between tests, because the suite's fixture may have set the time on purpose.
    """
    outcome = yield
    if request.fixturename != "s3_server" or outcome.excinfo:
        return
    if "objstore.testing.server" not in sys.modules:
        return  # The fixture cannot have returned an `S3Server`.
    from objstore.testing.pytest_reports import ServerReports  # noqa: PLC0415 - see `_new_server`
    from objstore.testing.server import S3Server  # noqa: PLC0415 - see `_new_server`

    server = outcome.get_result()
    if not isinstance(server, S3Server):
        return
    plugins = request.config.pluginmanager
    plugin_name = str(server.log_path)
    if plugins.has_plugin(plugin_name):
        return  # This server has its reports already, as the built-in one does.
    notice = _TWO_SERVERS_NOTICE if request.config in _early_servers else ""
    reports = ServerReports(server, calms=False, notice=notice)
    reports.warn_about_permissions(request.config)
    plugins.register(reports, plugin_name)
    request.addfinalizer(lambda: plugins.unregister(reports))


def _ini_folder(config: pytest.Config) -> Path:
    """Return the directory to which the paths in ini options are relative."""
    return config.inipath.parent if config.inipath else config.rootpath


def _new_server(config: pytest.Config) -> S3Server:
    """Create the built-in server from the ini options, without starting it."""
    from objstore.testing.server import S3Server  # noqa: PLC0415 - a run that needs no server must not wait for imports

    modes = {name: config.getini(f"objstore_{name}") for name in _MODES}
    setup_file = None
    if relative_path := config.getini(_SETUP_FILE_OPTION):
        setup_file = _ini_folder(config) / relative_path
    return S3Server(arguments=_NO_TRASH_RETENTION, syncs=False, setup_file=setup_file, **modes)


@pytest.fixture(scope="session")
def objstore_server(pytestconfig: pytest.Config) -> Iterator[S3Server]:
    """Provide one running server for the whole session. It skips fsync, and failed tests show its log."""
    from objstore.testing.pytest_reports import ServerReports  # noqa: PLC0415 - see `_new_server`

    server = _early_servers.get(pytestconfig) or _new_server(pytestconfig)
    with server:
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

        def make_bucket(name: str = "") -> str:
            return stack.enter_context(s3_server.bucket(name))

        yield make_bucket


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

        def client_for(user: str, **boto3_arguments: Any) -> Any:
            client = s3_server.client(user=user, **boto3_arguments)
            return stack.enter_context(closing(client))

        yield client_for


@pytest.fixture
def iceberg_catalog(s3_server: S3Server) -> Iterator[Any]:
    """Provide a PyIceberg catalog for a new, empty warehouse that is deleted after the test. Requires the extra `iceberg`."""
    from objstore.testing.warehouses import open_catalog  # noqa: PLC0415 - see `_new_server`

    with s3_server.bucket() as name, open_catalog(s3_server, name) as catalog:
        yield catalog


@pytest.fixture
def s3_environment(s3_server: S3Server, pytestconfig: pytest.Config) -> Iterator[dict[str, str]]:
    """Point the `AWS_*` environment variables at the server, so that a plain `boto3.client("s3")` uses it. Provides them."""
    user = pytestconfig.getini(_USER_OPTION) or None
    with s3_server.environment(user=user) as variables:
        yield variables
