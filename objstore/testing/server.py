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

_KEYS = ("test-access-key", "test-secret-key-0123456789")
_MOTO_KEYS = ("FOOBARKEY", "FOOBARSECRET")
"""`mock_aws` puts these into the environment."""
_START_DEADLINE_S = 300.0
_STOP_DEADLINE_S = 300.0
_END_S = 10.0
"""Time that a process may take to exit after closing its socket."""
_LOG_TAIL_CHARS = 4_000
_making_clients = threading.Lock()
"""Creating a client changes `os.environ`, which all threads share."""
_unclosed: set[S3Server] = set()
"""Servers to close when this process exits."""


class S3Server(Arrangements):
    """An objstore server process for tests. Use it as a context manager, or call `start` and `close`."""

    def __init__(  # noqa: PLR0913 - every argument has a default and a name
        self,
        directories: Sequence[Path | str] | Path | str = (),
        *,
        access_key: str = _KEYS[0],
        secret_key: str = _KEYS[1],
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
        self._installation = find_installation(installation)
        self._setup = None
        if setup_file is not None:
            self._setup = self._installation.describe_setup(setup_file)
        # With declared users, `mock_aws` would silently replace their keys with root's.
        elif beside_moto and (access_key, secret_key) == _KEYS:
            access_key, secret_key = _MOTO_KEYS
        self._is_s3_only = beside_moto
        self.access_key = access_key
        self.secret_key = secret_key
        self.region = "us-east-1"
        self.tls = tls
        if isinstance(directories, (str, Path)):
            directories = (directories,)
        self._scratch = Path(tempfile.mkdtemp(prefix="objstore-test-"))
        if self._setup is not None:
            (self._scratch / SETUP_NAME).write_text(self._setup["setup"], encoding="ascii")
        if not directories:
            directories = (self._scratch / "data",)
            directories[0].mkdir()  # what exists may have any name, and that of TMPDIR is not ours
        self.directories = tuple(map(Path, directories))
        self._buckets = (buckets,) if isinstance(buckets, str) else tuple(buckets)
        self._arguments = (arguments,) if isinstance(arguments, str) else tuple(arguments)
        self._arguments += MINIO_OPTIONS if minio_dialect else ()
        self._environment = dict(environment or {})
        self._config = config
        self._port = port or free_port()
        self._has_own_port = not port
        self._seed = None if seed is None else Path(seed)
        self._is_seeded = False
        self._beginning: int | None = None
        self._modes = ("synced" if syncs else "unsynced") + (",lenient" if lenient else "")
        self._modes += ",aws_rules" if aws_rules else ""
        self._process: ServerProcess | None = None
        self._pid = 0
        """The ID of the server itself. On Windows, `_process` can be the launcher of a virtual environment."""
        self._link: ServerLink | None = None
        self._owner_pid = os.getpid()
        self.log_path = self._scratch / "server.log"
        _unclosed.add(self)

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
        if user is None:
            return self.access_key, self.secret_key
        if self._setup is None:
            raise ValueError(
                f"the user {user!r} needs setup_file=, or objstore_setup_file in pytest"
            )
        if user not in (declared := self._setup["credentials"]):
            names = ", ".join(declared) or "nobody"
            raise ValueError(f"the setup file has no key for {user!r}; it has keys for {names}")
        access_key, secret_key = declared[user]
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
        with _making_clients, only_variables(self):
            return self._session.client(service, **self.client_arguments(user=user) | more)

    @cached_property
    def _session(self) -> Any:
        return new_session()

    @contextlib.contextmanager
    def environment(self, *, user: str | None = None) -> Iterator[dict[str, str]]:
        """Return a context manager that points the `AWS_*` environment variables at this server, and yields them."""
        with aws_environment(self, is_s3_only=self._is_s3_only) as variables:
            variables["AWS_ACCESS_KEY_ID"], variables["AWS_SECRET_ACCESS_KEY"] = self._keys_of(user)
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
        """Whether the process has exited, for any reason."""
        if self._process is None:
            return True
        if self._is_owner:
            return self._process.poll() is not None
        return not machine.is_running(self._pid)

    def start(self) -> Self:
        """Start the server unless it is running, and wait until it is ready. Raises `ServerFailed`."""
        if not self.has_ended:
            return self
        if not self._scratch.exists():
            raise ServerFailed(
                "this server was closed and its data was deleted: create a new S3Server"
            )
        self._forget()
        directories = [str(directory) for directory in self.directories]
        address = ["--address", f"127.0.0.1:{self._port}"]
        link = self._link = ServerLink()
        with self.log_path.open("ab") as log, os.fdopen(link.theirs, "rb", 0) as theirs:
            self._process = self._launched(
                [
                    self._modes,
                    str(self._scratch),
                    *directories,
                    *address,
                    *self._options(),
                ],
                (theirs.fileno(), log.fileno()),
            )
        self._pid = self._process.pid
        try:
            read_ahead()
            self._wait_ready(link, self._process)
            if self._advanced:
                self.advance_time()
            self._upload_seed()
        except BaseException:
            self.kill()
            raise
        return self

    def _launched(self, command: list[str], files: tuple[int, int]) -> ServerProcess:
        """Start the process with its control link and log. Without a custom environment, fork it from a warm process."""
        launch = command_line(self._installation, knows_path="PYTHONPATH" not in self._environment)
        environment = self._full_environment()
        if not self._environment and (process := forked(launch, command, environment, files)):
            return process
        link, log = files
        return subprocess.Popen(  # noqa: S603 - our own binary
            [*launch, *command],
            env=environment,
            stdin=link,
            stdout=log,
            stderr=log,
            **machine.own_group(),
        )

    def _upload_seed(self) -> None:
        if self._seed is not None and not self._is_seeded:
            sow(self, self._seed)
            self._is_seeded = True

    def reset(self) -> None:
        """See `Arrangements`."""
        self.ask("end_delays")
        if self._seed is None and self._setup is None:
            if self.ask("has_identities"):
                super().reset()
                return
            with OwnClient(self) as client:
                remove_all_buckets(client)
                for name in self._buckets:
                    client.ask(RawCall("PUT", f"/{name}"))
        elif self._beginning is None:
            super().reset()
            self._is_seeded = False
            self._upload_seed()
            self._beginning = self.ask("snapshot")  # It is restored faster than it is uploaded.
        else:
            self.restore(self._beginning)

    def put_object(
        self, bucket: str, key: str, body: bytes = b"", *, last_modified: datetime | None = None
    ) -> None:
        """Store an object, optionally with a chosen modification time. Requires no SDK."""
        signed_at = last_modified and last_modified - self._advanced
        put_object(self, bucket, key, body, last_modified=signed_at)

    def ask(self, what: str, **arguments: Any) -> Any:
        """See `Arrangements`."""
        if self._link is None or not self._is_owner:
            raise ServerFailed("server is not running, or belongs to another process")
        try:
            answer = self._link.ask(what, timeout_s=_START_DEADLINE_S, **arguments)
        except ServerSilent as error:
            raise ServerFailed(f"server did not respond: {error}\n{self.log_tail()}") from error
        if "error" in answer:
            raise ValueError(answer["error"])
        return answer["result"]

    def stop(self) -> int:
        """Stop the server gracefully (SIGTERM, then SIGKILL after a timeout), and return its exit code."""
        process = self._process
        if process is None or self._link is None or not self._is_owner:
            return 0
        self._link.ask_to_stop()
        try:
            code = process.wait(_STOP_DEADLINE_S)
        except subprocess.TimeoutExpired as error:
            self.kill()
            raise ServerFailed(f"server did not stop in time\n{self.log_tail()}") from error
        self._forget()
        return code

    def kill(self) -> None:
        """Kill all server processes with SIGKILL, which simulates a crash."""
        process = self._process
        if process is None or not self._is_owner:
            return
        if self._link is not None:
            self._link.crash(process.wait)
        if process.returncode is None:  # else its number may be that of another process by now
            machine.kill_group(self._pid)
            process.wait()
        self._forget()

    @property
    def _is_owner(self) -> bool:
        """Whether this process started the server: a forked child inherits the object, but must not stop the server."""
        return os.getpid() == self._owner_pid

    def _forget(self) -> None:
        if self._link is not None:
            self._link.close()
        self._process = self._link = None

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
            answer = connection.getresponse()
            return answer.status, answer.read()

    def __enter__(self) -> Self:
        try:
            return self.start()
        except BaseException:
            self.close()
            raise

    async def __aenter__(self) -> Self:
        from asyncio import to_thread  # noqa: PLC0415 - a third of what this module imports, and whoever awaits has it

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
            if self in _unclosed and self._has_own_port:
                give_back(self._port)
            _unclosed.discard(self)
            machine.remove_folder(self._scratch)

    def _options(self) -> list[str]:
        options = [option for name in self._buckets for option in ("--bucket", name)]
        if self.tls is not None:
            options += ["--tls-cert", str(self.tls.cert), "--tls-key", str(self.tls.key)]
        if self._config:
            path = self._scratch / "objstore.toml"
            path.write_text(self._config, encoding="utf-8")
            options += ["--config", str(path)]
        return [*options, *self._arguments]

    def _full_environment(self) -> dict[str, str]:
        keys = {
            "OBJSTORE_ROOT_ACCESS_KEY": self.access_key,
            "OBJSTORE_ROOT_SECRET_KEY": self.secret_key,
            "OBJSTORE_CONSOLE_ADDRESS": "",
        }
        return self._installation.environment() | keys | self._environment

    def _wait_ready(self, link: ServerLink, process: ServerProcess) -> None:
        """Wait until the process reports readiness on its control link. Another program could be responding on its port."""
        try:
            self._pid = link.receive(_START_DEADLINE_S)["pid"]
        except ServerSilent as error:
            try:
                code = process.wait(_END_S)
            except subprocess.TimeoutExpired:
                why = f"server was not ready after {_START_DEADLINE_S} s"
            else:
                why = f"server exited with code {code}"
            raise ServerFailed(f"{why}\n{self.log_tail()}") from error

    def __repr__(self) -> str:
        where = json.dumps([str(directory) for directory in self.directories])
        return f"S3Server({self.endpoint_url}, {where})"


@atexit.register
def _end_all() -> None:
    """Close the servers that a script or notebook left running."""
    for server in list(_unclosed):
        with contextlib.suppress(OSError):  # the others want to be closed, too
            server.close()
