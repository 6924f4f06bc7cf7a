"""Settings validation: reports all problems at once and changes nothing.

Each rule is a small function from settings to error messages, and `check` runs them all. A message names the setting and says
what would be valid.
"""

from __future__ import annotations

import os
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from urllib.parse import urlsplit

from objstore.config.addresses import parse_address, parse_network
from objstore.config.nodes import cluster_problems
from objstore.config.settings import Secret, Settings, setting_rows
from objstore.model.limits import INLINE_BYTES_MAX, KIB, MIB
from objstore.model.names import is_bucket_name

__all__ = ["check"]

_BLOCK_BYTES_MIN = 64 * KIB
_BLOCK_BYTES_MAX = 64 * MIB
_ACCESS_KEY = re.compile(r"[A-Za-z0-9._-]{3,128}", re.ASCII)
_SECRET_KEY_MIN = 8
_WORKERS_MAX = 64
_REGION = re.compile(r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?", re.ASCII)
_NOT_MEANT = (
    (re.compile(r"^[\"']|[\"']$"), "is in quotes, which nothing takes away here: leave them out"),
    (re.compile(r"\{.*\}"), "has braces, which nothing expands here: name each directory"),
    (re.compile(r"\$"), "has a variable, which nothing replaces here: write what it stands for"),
    (re.compile(r"[*?]"), "has a wildcard, which nothing expands here: name each directory"),
    (re.compile(r"^[A-Za-z][A-Za-z0-9+.-]*:/"), "is a URL: name a directory of this machine"),
    (
        re.compile(r"[\s;:]+[\"']?[/~]"),
        "looks like several: put commas between them, and nothing else",
    ),
)
"""What people write where no shell reads it: unit files, env files, manifests. A directory may have such a name if it exists."""
_HOST = re.compile(r"(?:[A-Za-z0-9.-]+|\[[0-9A-Fa-f:.]+\])(?::[0-9]{1,5})?", re.ASCII)
_DOMAIN = re.compile(
    r"(?:[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?\.)*[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
)


def check(settings: Settings) -> list[str]:
    """Return every problem, in the order of the documentation; an empty list means go."""
    return [problem for rule in _RULES for problem in rule(settings)]


def _addresses(settings: Settings) -> Iterator[str]:
    listen = settings.listen
    for name in ("address", *(["console_address"] if listen.console_address else [])):
        try:
            address = parse_address(getattr(listen, name))
        except ValueError as error:
            yield f"{name}: {error}"
            continue
        if settings.dev and not address.is_loopback:
            yield f"{name}: {address} is not a loopback address, and --dev uses keys that everybody knows"


def _proxies(settings: Settings) -> Iterator[str]:
    for text in settings.listen.trusted_proxies:
        try:
            parse_network(text)
        except ValueError as error:
            yield f"trusted_proxies: {error}"


def _tls(settings: Settings) -> Iterator[str]:
    cert, key = settings.listen.tls_cert, settings.listen.tls_key
    if (cert is None) != (key is None):
        yield "tls_cert and tls_key belong together: give both or neither"
    for name, file in (("tls_cert", cert), ("tls_key", key)):
        if file is None:
            continue
        if wrong := _unreachable(file):
            yield f"{name}: {wrong}"
        elif file.is_dir():
            yield f"{name}: {file} is a directory; Docker makes one where the file to mount is missing"
        elif not file.is_file():
            yield f"{name}: there is no file {file}"


def _names(settings: Settings) -> Iterator[str]:
    for domain in settings.listen.domains:
        if not _DOMAIN.fullmatch(domain):
            yield f"domains: {domain!r} is not a domain name in lower case"
    url = urlsplit(settings.listen.public_url)
    if settings.listen.public_url and (
        url.scheme not in {"http", "https"} or not url.netloc or url.path.strip("/") or url.query
    ):
        yield f"public_url: {settings.listen.public_url!r} is not http(s)://HOST[:PORT] without a path"
    for host in settings.access.issuer_key_hosts:
        if not _HOST.fullmatch(host):
            yield f"issuer_key_hosts: {host!r} is not HOST or HOST:PORT"
    if not _REGION.fullmatch(settings.s3.region):
        yield f"region: {settings.s3.region!r} may hold a-z, 0-9 and -, 63 characters at most"
    for bucket in settings.s3.buckets:
        if not is_bucket_name(bucket):
            yield f"buckets: {bucket!r} is not a bucket name (3 to 63 of a-z, 0-9, `.` and `-`)"


def _limits(settings: Settings) -> Iterator[str]:
    storage, listen = settings.storage, settings.listen
    if not 0 <= storage.inline_bytes_max <= INLINE_BYTES_MAX:
        yield f"inline_limit_bytes: {storage.inline_bytes_max} is not within 0 and {INLINE_BYTES_MAX}"
    block = storage.block_bytes
    if not _BLOCK_BYTES_MIN <= block <= _BLOCK_BYTES_MAX or block & (block - 1):
        yield f"block_bytes: {block} is not a power of two from 64 KiB to 64 MiB"
    for name in ("idle_timeout_s", "head_timeout_s", "stall_timeout_s", "drain_deadline_s"):
        if getattr(listen, name) <= 0:
            yield f"{name}: must be more than 0"
    if listen.drain_delay_s < 0:
        yield "drain_delay_s: must not be less than 0"
    for name in ("sweep_age_s", "sweep_every_s"):
        if getattr(storage, name) <= 0:
            yield f"{name}: must be more than 0"
    if listen.connections_max < 1:
        yield "connections_max: must be at least 1"
    if not 1 <= settings.workers <= _WORKERS_MAX:
        yield f"workers: {settings.workers} is not from 1 to {_WORKERS_MAX}"


def _choices(settings: Settings) -> Iterator[str]:
    for row in setting_rows():
        if (
            row.choices
            and (value := getattr(getattr(settings, row.group), row.name)) not in row.choices
        ):
            yield f"{row.name}: {value!r} is none of {', '.join(row.choices)}"


def _directories(settings: Settings) -> Iterator[str]:
    dirs = settings.storage.dirs
    if not dirs and not settings.dev and not settings.cluster.join:
        yield "dirs: name at least one directory for the data, or use --dev for temporary data"
    for path, times in Counter(path.absolute() for path in dirs).items():
        if times > 1:
            yield f"dirs: {path} is given {times} times"
    for path in dirs:
        if not _is_utf8(path):
            yield f"dirs: {str(path)!r} is not in UTF-8, or this process has another locale: LC_ALL=C.UTF-8 helps there"
        elif wrong := _unreachable(path):
            yield f"dirs: {wrong}"
        elif path.exists():
            if not path.is_dir():
                yield f"dirs: {path} is not a directory"
        elif wrong := _misread(str(path)):
            yield f"dirs: {str(path)!r} {wrong}"


def _unreachable(path: Path) -> str:
    """Tell why nobody can say whether there is such a path: a folder on the way is closed to this user, most often."""
    try:
        path.stat()
    except (FileNotFoundError, NotADirectoryError):
        return ""
    except OSError as error:
        return f"{path} cannot be reached by user {os.geteuid()}: {(error.strerror or str(error)).lower()}"
    return ""


def _is_utf8(path: Path) -> bool:
    try:
        str(path.absolute()).encode()
    except UnicodeEncodeError:
        return False
    return True


def _misread(path: str) -> str:
    """Tell why the name of a directory is hardly what somebody meant."""
    if not path.isprintable():
        return "has a character that cannot be seen"
    return next((why for pattern, why in _NOT_MEANT if pattern.search(path)), "")


def _keys(settings: Settings) -> Iterator[str]:
    access = settings.access
    secrets_file = access.issuer_secrets_file
    if secrets_file is not None and not secrets_file.is_file():
        yield f"issuer_secrets_file: there is no file {secrets_file}"
    if bool(access.root_access_key) != bool(access.root_secret_key):
        yield "root_access_key and root_secret_key belong together: give both or neither"
    if access.root_access_key:
        yield from _pair("root", access.root_access_key, access.root_secret_key)
    for user in access.users:
        yield from _pair(f"users: {user.name}", user.access_key, user.secret_key)
    yield from _repeated("name", (user.name for user in access.users))
    keys = [user.access_key for user in access.users]
    yield from _repeated("access_key", [*keys, access.root_access_key] if keys else [])


def _pair(who: str, access_key: str, secret_key: Secret) -> Iterator[str]:
    if not _ACCESS_KEY.fullmatch(access_key):
        yield f"{who}: an access key has 3 to 128 of A-Z, a-z, 0-9, `.`, `_` and `-`"
    if len(secret_key.reveal()) < _SECRET_KEY_MIN:
        yield f"{who}: a secret key has at least {_SECRET_KEY_MIN} characters"
    elif not secret_key.reveal().isprintable():
        yield f"{who}: the secret key has a line break, or another character that cannot be seen"


def _repeated(what: str, values: Iterable[str]) -> Iterator[str]:
    for value, times in Counter(values).items():
        if times > 1:
            yield f"users: the {what} {value} is given {times} times"


_RULES = (
    _directories,
    _addresses,
    _proxies,
    _tls,
    _names,
    _limits,
    _choices,
    _keys,
    cluster_problems,
)
