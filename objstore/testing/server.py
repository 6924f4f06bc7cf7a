"""A real server for tests: the same program in its own process, with a real socket and real signatures.

    with S3Server() as server:
        client = boto3.client("s3", **server.client_arguments())

It listens on a free loopback port and keeps its data in a temporary directory unless one is given. It stops at the end of the
block, or when the process that started it exits for any reason. `kill` simulates a process crash, and `start` restarts the server
with the same data and port.
"""

from __future__ import annotations

import atexit
import contextlib
import json
import os
import ssl
import subprocess
import tempfile
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from datetime import datetime
from functools import cached_property
from http.client import HTTPConnection, HTTPSConnection
from pathlib import Path
from types import TracebackType
from typing import Any, Self

from objstore.operating_system import machine
from objstore.testing.arrangements import Arrangements
from objstore.testing.aws_environment import aws_environment, only_variables
from objstore.testing.aws_sessions import new_session, read_ahead
from objstore.testing.buckets import lasting_bucket, remove_all_buckets
from objstore.testing.endpoint import SETUP_NAME, ServerFailed, TlsFiles
from objstore.testing.events import DEFAULT_EVENTS, EventReceiver, receiving_events
from objstore.testing.forks import ServerProcess, forked
from objstore.testing.installation import find_installation
from objstore.testing.own_client import OwnClient
from objstore.testing.ports import free_port, give_back
from objstore.testing.program import MINIO_OPTIONS, command_line
from objstore.testing.raw_client import RawCall
from objstore.testing.seeds import put_object, sow
from objstore.testing.server_link import ServerLink, ServerSilent

__all__ = ["S3Server", "ServerFailed", "TlsFiles"]

_DEFAULT_KEYS = ("test-access-key", "test-secret-key-0123456789")
"""The default access key and secret key of root."""
_MOTO_KEYS = ("FOOBARKEY", "FOOBARSECRET")
"""The access key and secret key that moto's `mock_aws` puts into the environment."""
_START_DEADLINE_S = 300.0
"""The limit for a start and for a control command. It is long so that a busy machine fails no test."""
_STOP_DEADLINE_S = 300.0
"""The limit for a graceful stop, after which the server is killed. It is long for the same reason."""
_EXIT_WAIT_S = 10.0
"""How long a process may take to exit after it has closed its control channel."""
_LOG_TAIL_CHARS = 4_000
"""How much of the end of the log an error message shows."""
_client_creation_lock = threading.Lock()
"""Creating a client changes `os.environ`, which all threads share."""
_unclosed_servers: set[S3Server] = set()
"""Servers to close when this process exits."""


class S3Server(Arrangements):
    """An objstore server process for tests. Use it as a context manager, or call `start` and `close`."""

    def __init__(  # noqa: PLR0913 - every argument has a default and a name
        self,
        directories: Sequence[Path | str] | Path | str = (),
        *,
        access_key: str = _DEFAULT_KEYS[0],
        secret_key: str = _DEFAULT_KEYS[1],
        tls: TlsFiles | None = None,
        buckets: Sequence[str] | str = (),
        config: str = "",
        arguments: Sequence[str] | str = (),
        environment: Mapping[str, str] | None = None,
        port: int = 0,
        seed: Path | str | None = None,
        syncs: bool = True,
        lenient: bool = False,
        aws_rules: bool = False,
        beside_moto: bool = False,
        setup_file: Path | str | None = None,
        minio_dialect: bool = False,
        installation: Path | str | None = None,
    ) -> None:
        """Choose the port and create the temporary directory, without starting the server. See docs/testing.md."""
        self._installation = find_installation(installation)
        self._setup = None
        if setup_file is not None:
            self._setup = self._installation.describe_setup(setup_file)
        # Root takes moto's keys, but not with a setup file: `mock_aws` would silently turn its users into root.
        if beside_moto and setup_file is None and (access_key, secret_key) == _DEFAULT_KEYS:
            access_key, secret_key = _MOTO_KEYS
        self._is_s3_only = beside_moto
        self.access_key = access_key
        self.secret_key = secret_key
        self.region = "us-east-1"
        self.tls = tls
        self._scratch = Path(tempfile.mkdtemp(prefix="objstore-test-"))
        if self._setup is not None:
            (self._scratch / SETUP_NAME).write_text(self._setup["setup"], encoding="ascii")
        self.directories = _data_directories(directories, self._scratch)
        self._buckets = (buckets,) if isinstance(buckets, str) else tuple(buckets)
        self._arguments = (arguments,) if isinstance(arguments, str) else tuple(arguments)
        if minio_dialect:
            self._arguments += MINIO_OPTIONS
        self._environment = dict(environment or {})
        self._config = config
        self._port = port or free_port()
        self._is_port_allocated = not port
        """Whether the port is from `free_port`, so that `close` gives it back."""
        self._seed = None if seed is None else Path(seed)
        self._is_seeded = False
        self._initial_snapshot: int | None = None
        """The snapshot of the seed and the setup that `reset` restores. The first `reset` takes it."""
        self._modes = _modes_argument(syncs=syncs, lenient=lenient, aws_rules=aws_rules)
        self._process: ServerProcess | None = None
        self._pid = 0
        """The ID of the server itself. On Windows, `_process` can be the launcher of a virtual environment."""
        self._link: ServerLink | None = None
        self._owner_pid = os.getpid()
        self.log_path = self._scratch / "server.log"
        _unclosed_servers.add(self)

    @property
    def endpoint_url(self) -> str:
        """The S3 endpoint URL."""
        scheme = "http" if self.tls is None else "https"
        return f"{scheme}://127.0.0.1:{self._port}"

    @property
    def port(self) -> int:
        """TCP port of the S3 listener."""
        return self._port

    @property
    def pid(self) -> int:
        """Process ID of the running server."""
        if self._process is None:
            raise ServerFailed("server is not running")
        return self._pid

    def _keys_of(self, user: str | None) -> tuple[str, str]:
        """Return the access key and secret key of a user of the setup file, or of root for None. Raises `ValueError`."""
        if user is None:
            return self.access_key, self.secret_key
        if self._setup is None:
            raise ValueError(
                f"the user {user!r} needs setup_file=, or objstore_setup_file in pytest"
            )
        credentials = self._setup["credentials"]
        if user not in credentials:
            names = ", ".join(credentials) or "nobody"
            raise ValueError(f"the setup file has no key for {user!r}; it has keys for {names}")
        access_key, secret_key = credentials[user]
        return access_key, secret_key

    def client_arguments(self, *, user: str | None = None) -> dict[str, Any]:
        """Return keyword arguments for `boto3.client("s3", ...)`, for root or a user or service account of the setup file."""
        access_key, secret_key = self._keys_of(user)
        arguments: dict[str, Any] = {
            "endpoint_url": self.endpoint_url,
            "aws_access_key_id": access_key,
            "aws_secret_access_key": secret_key,
            "region_name": self.region,
        }
        if self.tls is not None:
            arguments["verify"] = str(self.tls.authority)
        return arguments

    def client(self, service: str = "s3", **more: Any) -> Any:
        """Return a boto3 client for this server that ignores local AWS profiles and proxies. Requires boto3.

        `user=` is as in `client_arguments`. The other arguments go to boto3.
        """
        user = more.pop("user", None)
        with _client_creation_lock, only_variables(self):
            arguments = self.client_arguments(user=user) | more
            return self._session.client(service, **arguments)

    @cached_property
    def _session(self) -> Any:
        """The boto3 session that creates this server's clients."""
        return new_session()

    @contextlib.contextmanager
    def environment(self, *, user: str | None = None) -> Iterator[dict[str, str]]:
        """Return a context manager that points the `AWS_*` environment variables at this server, and yields them."""
        with aws_environment(self, is_s3_only=self._is_s3_only) as variables:
            access_key, secret_key = self._keys_of(user)
            variables["AWS_ACCESS_KEY_ID"] = access_key
            variables["AWS_SECRET_ACCESS_KEY"] = secret_key
            os.environ.update(variables)
            yield variables

    def bucket(self, name: str = "") -> AbstractContextManager[str]:
        """Return a context manager that creates a bucket, by default with a unique name, and deletes it and its contents."""
        return lasting_bucket(self, name)

    def events(
        self, bucket: str = "", types: Sequence[str] = DEFAULT_EVENTS, *, name: str = ""
    ) -> AbstractContextManager[EventReceiver]:
        """Return a context manager that collects S3 event records.

        With a bucket, it replaces that bucket's notification rules for the length of the block. Without one, the test writes
        its own rules, with the receiver's `arn` or any SQS, SNS or Lambda ARN that ends in `name`.
        """
        return receiving_events(self, bucket, types, name)

    @property
    def has_ended(self) -> bool:
        """Whether no server process is running: it has exited for any reason, or has not been started."""
        if self._process is None:
            return True
        if self._is_owner:
            return self._process.poll() is not None
        # A forked child cannot poll a process that its parent started.
        return not machine.is_running(self._pid)

    def start(self) -> Self:
        """Start the server unless it is running, and wait until it is ready. Raises `ServerFailed`."""
        if not self.has_ended:
            return self
        if not self._scratch.exists():
            raise ServerFailed(
                "this server was closed and its data was deleted: create a new S3Server"
            )
        self._detach_process()
        link = ServerLink()
        self._link = link
        # The server gets copies of both descriptors, so this process closes its own after the launch.
        with self.log_path.open("ab") as log, os.fdopen(link.theirs, "rb", 0) as server_end:
            self._process = self._launch(server_end.fileno(), log.fileno())
        self._pid = self._process.pid
        try:
            read_ahead()
            self._wait_ready(link, self._process)
            if self._advanced:
                self.advance_time()  # Repeat the earlier advances in the restarted server.
            self._upload_seed()
        except BaseException:
            self.kill()
            raise
        return self

    def _launch(self, link_descriptor: int, log_descriptor: int) -> ServerProcess:
        """Start the server process, with the control channel as its input and the log as its output.

        It is forked from the fork server if possible. A server with custom environment variables is always a new process,
        because some variables take effect only when Python starts or imports a module.
        """
        arguments = self._launcher_arguments()
        inherits_python_path = "PYTHONPATH" not in self._environment
        launcher = command_line(self._installation, knows_path=inherits_python_path)
        environment = self._full_environment()
        if not self._environment:
            process = forked(launcher, arguments, environment, (link_descriptor, log_descriptor))
            if process is not None:
                return process
        return subprocess.Popen(  # noqa: S603 - our own binary
            [*launcher, *arguments],
            env=environment,
            stdin=link_descriptor,
            stdout=log_descriptor,
            stderr=log_descriptor,
            **machine.own_group(),
        )

    def _launcher_arguments(self) -> list[str]:
        """Return the arguments of `process/launch.py`: the modes, the scratch directory, and the arguments of `serve`.

        The modes are switches such as "unsynced" and "lenient", joined by commas.
        """
        directories = [str(directory) for directory in self.directories]
        address = ["--address", f"127.0.0.1:{self._port}"]
        return [self._modes, str(self._scratch), *directories, *address, *self._options()]

    def _upload_seed(self) -> None:
        """Upload the folder `seed`, unless there is none or the server has its objects already, as after a restart."""
        if self._seed is not None and not self._is_seeded:
            sow(self, self._seed)
            self._is_seeded = True

    def reset(self) -> None:
        """Restore the initial content: the buckets in `buckets`, what `setup_file` declares, and the objects in `seed`."""
        self.ask("end_delays")  # A delayed request must not write after the reset.
        if self._seed is None and self._setup is None:
            self._reset_to_empty_buckets()
        elif self._initial_snapshot is None:
            super().reset()
            self._is_seeded = False
            self._upload_seed()
            # Later resets restore this snapshot, which is faster than another upload.
            self._initial_snapshot = self.ask("snapshot")
        else:
            self.restore(self._initial_snapshot)

    def _reset_to_empty_buckets(self) -> None:
        """Remove all content, and leave only the buckets that the server was started with."""
        if self.ask("has_identities"):
            # Deleting buckets would leave users, roles and policies, so the server must empty its directories.
            super().reset()
            return
        with OwnClient(self) as client:
            remove_all_buckets(client)
            for name in self._buckets:
                client.ask(RawCall("PUT", f"/{name}"))

    def put_object(
        self, bucket: str, key: str, body: bytes = b"", *, last_modified: datetime | None = None
    ) -> None:
        """Store an object, optionally with a chosen modification time. Requires no SDK."""
        signed_at = None
        if last_modified is not None:
            # The server dates the object by the signature's time plus the advance of its clock.
            signed_at = last_modified - self._advanced
        put_object(self, bucket, key, body, last_modified=signed_at)

    def ask(self, what: str, **arguments: Any) -> Any:
        """Send the control command named `what` to the server process, and return its result.

        Raises `ValueError` if the command fails, and `ServerFailed` if the server does not respond.
        """
        if self._link is None or not self._is_owner:
            raise ServerFailed("server is not running, or belongs to another process")
        try:
            response = self._link.ask(what, timeout_s=_START_DEADLINE_S, **arguments)
        except ServerSilent as error:
            raise ServerFailed(f"server did not respond: {error}\n{self.log_tail()}") from error
        if "error" in response:
            raise ValueError(response["error"])
        return response["result"]

    def stop(self) -> int:
        """Stop the server with SIGTERM, and return its exit code.

        If it does not stop in time, it is killed, and `ServerFailed` is raised.
        Does nothing and returns 0 if the server is already stopped or belongs to another process.
        """
        process = self._process
        if process is None or self._link is None or not self._is_owner:
            return 0
        self._link.ask_to_stop()
        try:
            code = process.wait(_STOP_DEADLINE_S)
        except subprocess.TimeoutExpired as error:
            self.kill()
            raise ServerFailed(f"server did not stop in time\n{self.log_tail()}") from error
        self._detach_process()
        return code

    def kill(self) -> None:
        """Kill all server processes with SIGKILL, which simulates a crash."""
        process = self._process
        if process is None or not self._is_owner:
            return
        if self._link is not None:
            self._link.crash(process.wait)
        if process.returncode is None:  # The ID of an exited server may belong to another process.
            machine.kill_group(self._pid)
            process.wait()
        self._detach_process()

    @property
    def _is_owner(self) -> bool:
        """Whether this process started the server: a forked child inherits the object, but must not stop the server."""
        return os.getpid() == self._owner_pid

    def _detach_process(self) -> None:
        """Close the control channel to a server that has exited, and drop the reference to its process."""
        if self._link is not None:
            self._link.close()
        self._process = None
        self._link = None

    def restart(self) -> None:
        """Stop the server gracefully, and start it again with the same data and port."""
        self.stop()
        self.start()

    def log_tail(self) -> str:
        """Return the last lines of the server's output."""
        if not self.log_path.exists():
            return ""
        return self.log_path.read_text(encoding="utf-8", errors="replace")[-_LOG_TAIL_CHARS:]

    def get(self, path: str, *, timeout_s: float = 300.0) -> tuple[int, bytes]:
        """Request a health or metrics endpoint (`/_/...`), and return the status and body."""
        if self.tls is None:
            connection = HTTPConnection("127.0.0.1", self._port, timeout=timeout_s)
        else:
            connection = HTTPSConnection(
                "127.0.0.1",
                self._port,
                timeout=timeout_s,
                context=ssl.create_default_context(cafile=str(self.tls.authority)),
            )
        with contextlib.closing(connection):
            connection.request("GET", path, headers={"Connection": "close"})
            response = connection.getresponse()
            return response.status, response.read()

    def __enter__(self) -> Self:
        try:
            return self.start()
        except BaseException:
            self.close()
            raise

    async def __aenter__(self) -> Self:
        from asyncio import to_thread  # noqa: PLC0415 - slow to import, and only async callers need it

        return await to_thread(self.__enter__)

    async def __aexit__(self, *_: object) -> None:
        from asyncio import to_thread  # noqa: PLC0415 - see above

        await to_thread(self.close)

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """Kill the server and delete its temporary directory. Does nothing in a forked child."""
        if not self._is_owner:
            return
        try:
            self.kill()
        finally:
            if self in _unclosed_servers and self._is_port_allocated:
                give_back(self._port)
            _unclosed_servers.discard(self)
            machine.remove_folder(self._scratch)

    def _options(self) -> list[str]:
        """Return the options of `serve` for the buckets, TLS, `config` and `arguments`. This also writes the config file."""
        options = []
        for name in self._buckets:
            options += ["--bucket", name]
        if self.tls is not None:
            options += ["--tls-cert", str(self.tls.cert), "--tls-key", str(self.tls.key)]
        if self._config:
            path = self._scratch / "objstore.toml"
            path.write_text(self._config, encoding="utf-8")
            options += ["--config", str(path)]
        return [*options, *self._arguments]

    def _full_environment(self) -> dict[str, str]:
        """Return the server's environment variables: the inherited ones, overridden by the kit's, and then by the caller's."""
        kit_variables = {
            "OBJSTORE_ROOT_ACCESS_KEY": self.access_key,
            "OBJSTORE_ROOT_SECRET_KEY": self.secret_key,
            "OBJSTORE_CONSOLE_ADDRESS": "",
        }
        return self._installation.environment() | kit_variables | self._environment

    def _wait_ready(self, link: ServerLink, process: ServerProcess) -> None:
        """Wait for the server's readiness report on the control channel, and take its process ID from it.

        Polling the port would not be reliable, because another program could be responding on it. Raises `ServerFailed`.
        """
        try:
            self._pid = link.receive(_START_DEADLINE_S)["pid"]
        except ServerSilent as error:
            try:
                code = process.wait(_EXIT_WAIT_S)
            except subprocess.TimeoutExpired:
                reason = f"server was not ready after {_START_DEADLINE_S} s"
            else:
                reason = f"server exited with code {code}"
            raise ServerFailed(f"{reason}\n{self.log_tail()}") from error

    def __repr__(self) -> str:
        directories = json.dumps([str(directory) for directory in self.directories])
        return f"S3Server({self.endpoint_url}, {directories})"


def _data_directories(
    directories: Sequence[Path | str] | Path | str, scratch: Path
) -> tuple[Path, ...]:
    """Return the caller's data directories as paths. If there are none, create one in the scratch directory."""
    if isinstance(directories, (str, Path)):
        return (Path(directories),)
    if directories:
        return tuple(Path(directory) for directory in directories)
    # The server accepts any name for a directory that exists, and the path of TMPDIR may contain any character.
    default = scratch / "data"
    default.mkdir()
    return (default,)


def _modes_argument(*, syncs: bool, lenient: bool, aws_rules: bool) -> str:
    """Return the comma-separated modes that `process/launch.py` takes, such as "unsynced,lenient"."""
    modes = ["synced" if syncs else "unsynced"]
    if lenient:
        modes.append("lenient")
    if aws_rules:
        modes.append("aws_rules")
    return ",".join(modes)


@atexit.register
def _close_all_servers() -> None:
    """Close the servers that a script or notebook left running."""
    for server in list(_unclosed_servers):
        with contextlib.suppress(OSError):  # One failure must not keep the other servers open.
            server.close()
