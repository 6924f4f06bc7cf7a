"""The client of the admin commands: sends requests to the running server. With the root keys, it opens a stopped store itself.

Both paths deliver the same signed request to the same application, so a command behaves the same either way. On a stopped
store no background job runs, except one that the command starts with `AdminClient.run_job`.
"""

from __future__ import annotations

import hashlib
import http.client
import json
import os
import re
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import SplitResult, quote, urlencode, urlsplit
from xml.etree import ElementTree as ET

from objstore.cli.admin.credentials import Credentials, aws_credentials, trial_credentials
from objstore.cli.directories import reach_store
from objstore.cli.errors import KeysRejected, RequestError
from objstore.cli.output import suggest
from objstore.cluster.control.sqlite_store import CONTROL_FILE_NAME
from objstore.config.minio.variables import MinioVariables
from objstore.config.root_keys import ROOT_KEYS_FILE, RootKeys, stored_root_keys
from objstore.config.settings import Secret, Settings
from objstore.config.sources import load_settings
from objstore.config.text import printable
from objstore.config.volumes import has_store, hung_error
from objstore.drive_management.startup.file_owners import require_readable
from objstore.drive_management.startup.labels import of_main_store
from objstore.drive_management.startup.read_only import is_in_use
from objstore.health.readiness_probe import own_url, tls_next_step
from objstore.model.errors import DriveUnavailable
from objstore.model.instant import Instant
from objstore.model.startup import FAILED_DRIVE_STEP, StartupError
from objstore.observability.logs import configure_logs
from objstore.operating_system.clock import SystemClock
from objstore.operating_system.hung_directories import hangs, reachable, responding
from objstore.outbound.tls import client_context
from objstore.s3.signature.canonical import canonical_query, encode_component
from objstore.s3.signature.client import ClientSigner
from objstore.server.stopped_store import open_stopped_store
from objstore.storage.layout import filesystem_failure, read_identity

__all__ = ["AdminClient", "administration", "signed_headers"]

_TIMEOUT_S: Final = 30.0

_Send = Callable[["Message"], Awaitable[tuple[int, bytes]]]
"""Sends a signed request to the store, and returns the status and body of the response."""


class Message(NamedTuple):
    """A request."""

    method: str
    path: str
    query: str
    headers: Mapping[str, str]
    body: bytes
    timeout_s: float = _TIMEOUT_S


_REGION: Final = "us-east-1"
_TYPE: Final = "application/x-www-form-urlencoded"
_HOST: Final = "localhost"
_PAGE_ITEMS: Final = 1000
_UNKNOWN_KEY: Final = "InvalidClientTokenId"
_WRONG_SECRET: Final = "SignatureDoesNotMatch"  # noqa: S105 - an error code
_BUSY: Final = frozenset({"ServiceUnavailable", "SlowDown"})
_BUCKET_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")
_CONTROL_REFERENCE: Final = re.compile(rb"&#([12]?\d|3[01]|6553[45]);")
"""The server writes control characters as references, most of which XML 1.0 parsers reject."""
_NOT_OBJSTORE: Final = "the response is not from an objstore S3 endpoint"
_KEYS_IN_ENVIRONMENT: Final = "OBJSTORE_ROOT_ACCESS_KEY and OBJSTORE_ROOT_SECRET_KEY"
_STOPPED: Final = "a stopped store opens only with --data and the root keys, without --profile"


@asynccontextmanager
async def administration(
    dirs: Sequence[Path],
    *,
    url: str | None,
    config: Path | None,
    profile: str | None = None,
    is_reading: bool = False,
    setup_file: Path | None = None,
) -> AsyncIterator[AdminClient]:
    """Yield a client for the store. Raises `StartupError` if the store does not exist or cannot be reached.

    The variables that `setup_file` names are not mistaken for misspelled settings.
    """
    given = {"dirs": tuple(dirs), "setup_file": setup_file and str(setup_file)}
    flags = {name: value for name, value in given.items() if value}
    settings = load_settings(flags=flags, environ=os.environ, config_file=config)
    dirs = settings.storage.dirs if dirs else ()
    if url is None and not _is_store(settings):
        _require_responding(settings)  # Nothing else shows which store is meant.
    main_store_dirs = of_main_store(settings.storage.dirs)
    keys = [] if profile is not None else stored_root_keys(settings.access, main_store_dirs)
    if not keys and profile is None:
        access = replace(settings.access, **MinioVariables(os.environ).root_keys())
        settings = replace(settings, access=access)
        keys = stored_root_keys(access, ())
    if not keys:
        if dirs and url is None:
            _require_store(settings)
        yield await _connect(settings, url, config, aws_credentials(profile))
        return
    served_at = url or own_url(os.environ, config)
    send = _over_http(served_at, is_verified=url is not None)
    try:
        client = await _sign_in(keys, send, urlsplit(served_at).netloc)
    except (OSError, http.client.HTTPException, RequestError) as error:
        # A server that hangs during its start may not have locked the directories yet.
        is_there = isinstance(error, RequestError) and (
            error.code != _UNKNOWN_KEY or any(map(is_in_use, settings.storage.dirs))
        )
        if url is not None or is_there or isinstance(error, TimeoutError):
            raise _connection_error(served_at, error, has_url=url is not None) from error
    else:
        if url is not None or not await _is_other_store(client, dirs):
            yield client
            return
    _require_store(settings)
    _require_free(settings, served_at)
    with reach_store(settings.storage.dirs, settings.storage.catalog_dirs) as (data, catalog):
        storage = replace(settings.storage, dirs=data, catalog_dirs=catalog)
        stopped = replace(settings, storage=storage)
        async with _open_stopped(stopped, is_reading=is_reading) as client:
            yield client


@asynccontextmanager
async def _open_stopped(settings: Settings, *, is_reading: bool) -> AsyncIterator[AdminClient]:
    """Open a stopped store in this process, and yield a client for it. Only errors are logged meanwhile."""
    configure_logs(replace(settings.log, log_level="error"))
    async with open_stopped_store(settings, is_reading=is_reading) as store:

        async def send(message: Message) -> tuple[int, bytes]:
            return await store.request(
                message.method, message.path, message.query, message.headers, message.body
            )

        yield AdminClient(store.root_keys, send, start_job=store.start_job)


async def _sign_in(candidates: Sequence[RootKeys], send: _Send, host: str) -> AdminClient:
    """Return a client with the first keys that the server accepts. A key file may be outdated, or edited by hand."""
    for keys in candidates:
        client = AdminClient(keys, send, host=host)
        try:
            await client("sts", "GetCallerIdentity")
        except RequestError as error:
            if keys is candidates[-1] or error.code not in {_UNKNOWN_KEY, _WRONG_SECRET}:
                raise
        else:
            break
    return client


async def _connect(
    settings: Settings, url: str | None, config: Path | None, aws: Credentials | None
) -> AdminClient:
    """Connect to a running server without the configured root keys."""
    has_target = bool(url or config or settings.storage.dirs)
    url = aws.url if aws and not has_target else url
    served_at = url or own_url(os.environ, config)
    if url is None and _is_store(settings) and not any(map(is_in_use, settings.storage.dirs)):
        stopped = StartupError("no server uses the store", next_step=f"start it; {_STOPPED}")
        raise stopped if aws else _no_root_keys(settings)
    for keys in [aws] if aws else trial_credentials(has_target=has_target):
        try:
            send = _over_http(served_at, is_verified=url is not None, ca_file=keys.ca_file)
            client = AdminClient(keys, send, host=urlsplit(served_at).netloc)
            arn = (await client("sts", "GetCallerIdentity")).findtext(".//Arn")
        except (OSError, http.client.HTTPException, RequestError, ValueError) as error:
            if aws:
                raise _connection_error(served_at, error, aws.source) from error
            continue
        if url or config or not await _is_other_store(client, settings.storage.dirs):
            client.identity = f"{arn} ({keys.access_key} from {keys.source})"
            return client
    raise _no_root_keys(settings)


async def _is_other_store(client: AdminClient, dirs: Sequence[Path]) -> bool:
    """Return whether --data names a store other than the server's, such as a restored copy with the same root keys."""
    stores = _stores_in(dirs)
    if not stores:
        return False
    try:
        server = await client.api("GET", "cluster")
    except (RequestError, OSError, http.client.HTTPException) as error:
        cause = f"the server does not say which store it has: {error}"
        if isinstance(error, RequestError) and error.code == "AccessDenied":
            cause = "these keys may not ask which store the server has"
        raise StartupError(cause, next_step="pass its endpoint with --url") from error
    if server["cluster_id"] not in stores.values():
        return True
    # A copy keeps the store's ID, so the paths decide. Those of a server in a container may not be visible here.
    server_paths = [
        Path(drive["directory"].removeprefix(drive.get("node", "")).lstrip())
        for drive in server["drives"]
    ]
    if any(given.absolute() in server_paths for given in stores):
        return False
    visible_stores = _stores_in(reachable(server_paths))
    visible_paths = [path for path, store in visible_stores.items() if store in stores.values()]
    for path in visible_paths:
        if any(path.samefile(given) for given in stores):
            return False
    return bool(visible_paths)


def _stores_in(dirs: Sequence[Path]) -> dict[Path, str]:
    """Return the ID of the store in each readable directory. A failed drive must not hide the others."""
    stores = {}
    for directory in responding(dirs):
        with suppress(DriveUnavailable, OSError):
            if found := read_identity(directory):
                stores[directory] = found.cluster_id
    return stores


def _connection_error(
    url: str, error: Exception, source: str = "", *, has_url: bool = False
) -> StartupError:
    """Explain why a server could not be used. `source` names where the keys came from, and is empty for the root keys."""
    if next_step := tls_next_step(url, str(error)):
        return StartupError(f"{url} requires TLS", next_step=next_step)
    if isinstance(error, RequestError) and error.code in _BUSY:
        return StartupError(
            f"{url} does not serve requests now: {error}",
            next_step="try again later, or use another node if it belongs to a cluster",
        )
    if isinstance(error, TimeoutError):
        step = "check whether the server hangs or is overloaded, and whether the address is right"
        return StartupError(f"{url} does not respond: {error}", next_step=step)
    if isinstance(error, RequestError) and source:
        step = "correct them or --url; for the root keys, pass --data without --profile, or unset the AWS_* variables"
        return KeysRejected(f"{url} did not accept the keys from {source}: {error}", next_step=step)
    if isinstance(error, RequestError):
        endpoint = "" if has_url else "pass the server's S3 endpoint with --url, and "
        return KeysRejected(
            f"{url} did not accept the root credentials: {error}",
            next_step=f"{endpoint}check that --data or --config belong to that server. "
            f"If it does not use the keys in {ROOT_KEYS_FILE}, set {_KEYS_IN_ENVIRONMENT}. "
            "After a rotation, remove the old keys from the environment and the settings",
        )
    if isinstance(error, ssl.SSLCertVerificationError):
        variable = "AWS_CA_BUNDLE" if source else "SSL_CERT_FILE"
        step = (
            f"use a host name that the certificate lists, and name its CA's certificate in {variable}. "
            "On the server itself, you can pass --config with its settings file instead of --url"
        )
        cause = f"the TLS certificate of {url} is not trusted: {error.verify_message}"
        return StartupError(f"cannot connect, because {cause}", next_step=step)
    step = "start the server, or correct --url" + (f"; {_STOPPED}" if source else "")
    return StartupError(f"cannot connect to {url}: {error}", next_step=step)


def _no_root_keys(settings: Settings) -> StartupError:
    """Return the error for missing root keys. If a directory is unreadable, has failed or hangs, raise that error instead."""
    require_readable(settings.storage.dirs)
    _require_working(settings)
    if _is_store(settings):
        where = "root credentials not found: the server gets them from its settings, so they are not in the data directory"
        step = f"set {_KEYS_IN_ENVIRONMENT}, or pass the server's settings file with --config"
    else:
        _require_responding(settings)
        shown = ", ".join(map(str, settings.storage.dirs))
        where = "root credentials not found"
        if shown:
            where += f", and there is no store in {shown}"
        step = (
            "pass the data directories with --data (`--data data` after `make run`) or the server's settings file with "
            f"--config, or set {_KEYS_IN_ENVIRONMENT}. A running server also accepts the AWS_* variables or --profile"
        )
    return StartupError(where, next_step=step)


def _is_store(settings: Settings) -> bool:
    return any(map(has_store, settings.storage.dirs))


def _require_responding(settings: Settings) -> None:
    """Fail instead of reporting that something is missing which may be in a hung directory."""
    if hung := [*filter(hangs, settings.storage.dirs)]:
        raise hung_error(hung)


def _require_working(settings: Settings) -> None:
    """Fail instead of reporting that something is missing which may be on a failed drive."""
    errors = {at: filesystem_failure(at) for at in responding(settings.storage.dirs)}
    causes = [f"{at} cannot be read: {error}" for at, error in errors.items() if error]
    # The root keys are kept beside each copy of the control store.
    working = (at for at, error in errors.items() if not error)
    if causes and not any(os.access(at / CONTROL_FILE_NAME, os.F_OK) for at in working):
        raise StartupError(*causes, next_step=FAILED_DRIVE_STEP)


def _require_store(settings: Settings) -> None:
    """Fail instead of creating a store in a mistyped directory."""
    if not _is_store(settings):
        _require_responding(settings)
        require_readable(settings.storage.dirs)
        _require_working(settings)
        shown = ", ".join(map(str, settings.storage.dirs))
        raise StartupError(
            f"there is no store in {shown}",
            next_step="pass the data directories with --data, or the server's endpoint with --url",
        )


def _require_free(settings: Settings, url: str) -> None:
    """Fail if a server that listens on another address is using the directories."""
    for directory in settings.storage.dirs:
        if is_in_use(directory):
            raise StartupError(
                f"a server is using {directory}, but does not respond at {url}",
                next_step="pass its endpoint, for example --url http://127.0.0.1:9090; "
                "if another command has the store open, wait for it",
            )


class AdminClient:
    """Sends requests to a store. An error response raises `RequestError`."""

    def __init__(
        self,
        keys: RootKeys | Credentials,
        send: _Send,
        *,
        host: str = _HOST,
        start_job: Callable[[str, str], Awaitable[None]] | None = None,
    ) -> None:
        """Share links are created for `host`, the host that admin API requests name."""
        self._keys = keys
        self.access_key = keys.access_key
        self._send = send
        self._host = host
        self._start_job = start_job
        self.has_store_open = start_job is not None
        """Whether this process opened the store itself, because no server runs."""
        self.identity = f"{keys.access_key}, the configured root access key"

    def signed_with(self, access_key: str, secret_key: str) -> AdminClient:
        keys = Credentials(access_key, Secret(secret_key), "")
        return AdminClient(keys, self._send, host=self._host)

    def use_keys(self, access_key: str, secret_key: str) -> None:
        """Sign all later requests with other keys."""
        self._keys = Credentials(access_key, Secret(secret_key), "")
        self.access_key = access_key

    def derived_secret(self, access_key: str) -> str:
        """Return a secret key that only the caller can compute again. The hash is slow, because its key may be a password."""
        root = self._keys.secret_key.reveal()
        salt = f"objstore derived secret {access_key}"
        return hashlib.pbkdf2_hmac("sha256", root.encode(), salt.encode(), 200_000, 20).hex()

    async def run_job(self, name: str, subject: str = "") -> None:
        """Make sure that a job runs until the command ends. On a stopped store, it works only on `subject`, if one is given."""
        if self._start_job is not None:
            await self._start_job(name, subject)

    def require_server(self, job: str, command: str) -> None:
        """Raise on a stopped store, where a reading command would wait forever for a job."""
        if self.has_store_open:
            raise RequestError(
                "ServerStopped",
                f"The {job} does not advance while the server is stopped. Start the server, or run `{suggest(command)}`.",
            )

    async def __call__(self, service: str, action: str, **parameters: str) -> ET.Element:
        """Call an IAM or STS action and return the response document."""
        body = urlencode({"Action": action, **parameters}).encode()
        return _document(await self._signed(service, Message("POST", "/", "", {}, body)))

    async def members(self, action: str, element: str, **parameters: str) -> list[ET.Element]:
        """Return the members of a list element of an IAM action, from all pages."""
        found: list[ET.Element] = []
        while True:
            page = await self("iam", action, MaxItems=str(_PAGE_ITEMS), **parameters)
            found += page.iterfind(f"*/{element}/member")
            if page.findtext("*/IsTruncated") != "true":
                return found
            parameters["Marker"] = page.findtext("*/Marker", "")

    async def bucket_names(self) -> list[str]:
        """Return the names of all buckets, from all pages."""
        names: list[str] = []
        query = first = f"max-buckets={_PAGE_ITEMS}"
        while True:
            response = await self._signed("s3", Message("GET", "/", query, {}, b""))
            page = _document(response, "s3:ListAllMyBuckets")
            names += [one.text or "" for one in page.iterfind("Buckets/Bucket/Name")]
            token = page.findtext("ContinuationToken")
            if not token:
                return names
            query = f"continuation-token={quote(token, safe='')}&{first}"

    async def bucket(self, method: str, name: str, query: str = "", body: bytes = b"") -> bytes:
        """Send an S3 request for a bucket. A name such as `photos/cat.jpg` must not become a request for an object."""
        if _BUCKET_NAME.fullmatch(name) is None:
            raise RequestError("InvalidBucketName", f"'{name}' is not a valid bucket name.")
        status, response = await self._signed("s3", Message(method, f"/{name}", query, {}, body))
        if status >= http.client.BAD_REQUEST:
            verb = "Create" if method == "PUT" and not query else method.title()
            action = f"{'objstore' if query == 'quota' else 's3'}:{verb}Bucket{query.title()}"
            if b"<Tags>" in body:
                action += " and s3:TagResource"
            _document((status, response), action)  # It raises the response's error.
        return response

    async def api(
        self,
        method: str,
        path: str,
        document: Mapping[str, object] | None = None,
        *,
        query: Mapping[str, str] | None = None,
        timeout_s: float = _TIMEOUT_S,
    ) -> Any:
        """Call an admin API operation and return the decoded response."""
        pairs = [
            (name.encode(), encode_component(value.encode()))
            for name, value in (query or {}).items()
        ]
        body = b"" if document is None else json.dumps(document).encode()
        query_string = canonical_query(pairs).decode("ascii")
        message = Message(method, f"/_/api/v1/{path}", query_string, {}, body, timeout_s)
        status, text = await self._signed("s3", message, host=self._host)
        try:
            response = json.loads(text)
        except ValueError as error:
            raise RequestError(str(status), _NOT_OBJSTORE) from error
        if status == http.client.SERVICE_UNAVAILABLE and "code" not in response:  # from a worker
            raise RequestError(
                "ServiceUnavailable", "The server's main process did not respond in time."
            )
        if status >= http.client.BAD_REQUEST:
            is_too_old = any(
                f"unknown field `{name}`" in response["message"] for name in document or ()
            )
            hint = " This server's release lacks that option. Upgrade it." if is_too_old else ""
            raise RequestError(response["code"], response["message"] + hint)
        return response

    async def _signed(
        self, service: str, message: Message, *, host: str = _HOST
    ) -> tuple[int, bytes]:
        headers = signed_headers(self._keys, service, message, now=SystemClock().now(), host=host)
        return await self._send(message._replace(headers=headers))


def _document(response: tuple[int, bytes], action: str = "") -> ET.Element:
    """Parse an XML response and strip its namespaces. Raises `RequestError` for an error response."""
    status, text = response
    text = _CONTROL_REFERENCE.sub(lambda found: printable(chr(int(found[1]))).encode(), text)
    try:
        document = ET.fromstring(text)  # noqa: S314 - a response of our own server
    except ET.ParseError as error:
        raise RequestError(str(status), _NOT_OBJSTORE) from error
    for element in document.iter():
        element.tag = element.tag.rpartition("}")[2]
    if status < http.client.BAD_REQUEST:
        return document
    message = document.findtext(".//Message", "")
    detail = document.findtext("Detail")
    if action and message == "Access Denied":  # S3 does not name the permission.
        detail = f"you need the {action} permission"
    raise RequestError(
        document.findtext(".//Code", ""), f"{message} ({detail})" if detail else message
    )


def signed_headers(
    keys: RootKeys | Credentials, service: str, message: Message, *, now: Instant, host: str = _HOST
) -> Mapping[str, str]:
    """Return the headers of a request that is signed for a service."""
    signer = ClientSigner(
        keys.access_key, keys.secret_key.reveal(), region=_REGION, service=service, now=now
    )
    digest = hashlib.sha256(message.body).hexdigest()
    signed = {
        "content-type": _TYPE if service != "s3" else "application/octet-stream",
        "host": host,
        "x-amz-content-sha256": digest,
        "x-amz-date": signer.timestamp,
    }
    if isinstance(keys, Credentials) and keys.token:
        signed["x-amz-security-token"] = keys.token
    is_bare = message.query and "=" not in message.query
    query = f"{message.query}=" if is_bare else message.query
    authorization = signer.authorization(message.method, message.path, query, signed, digest)
    length = {"content-length": str(len(message.body))} if message.body else {}
    return {**signed, **length, "authorization": authorization}


def _over_http(url: str, *, is_verified: bool, ca_file: str | None = None) -> _Send:
    """Return a sender that opens a new connection to `url` for each request. `is_verified` applies to its certificate."""
    server = urlsplit(url)

    async def send(message: Message) -> tuple[int, bytes]:
        connection = _connection(server, ca_file, is_verified=is_verified)
        connection.timeout = message.timeout_s
        try:
            target = f"{message.path}?{message.query}" if message.query else message.path
            connection.request(message.method, target, message.body, dict(message.headers))
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    return send


def _connection(
    to: SplitResult, ca_file: str | None, *, is_verified: bool
) -> http.client.HTTPConnection:
    """Open a connection. The local server's certificate is not verified, because it names another host."""
    if to.scheme != "https":
        return http.client.HTTPConnection(to.netloc)
    context = client_context(ca_file=ca_file)
    if not is_verified:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    return http.client.HTTPSConnection(to.netloc, context=context)
