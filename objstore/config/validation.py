"""Settings validation: reports all problems at once and changes nothing.

Each rule is a small function from settings to error messages, and `check` runs them all. A message names the setting and says
what would be valid.
"""

from __future__ import annotations

import errno
import os
import re
import socket
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from urllib.parse import urlsplit

from objstore.config.addresses import host_names, parse_address, parse_network
from objstore.config.kms import kms_problems
from objstore.config.ldap import ldap_problems
from objstore.config.nodes import cluster_problems
from objstore.config.settings import Secret, Settings, setting_rows, value_of
from objstore.config.volumes import has_minio_data, volume_of
from objstore.model.names import is_bucket_name
from objstore.operating_system import machine
from objstore.operating_system.free_space import space_of
from objstore.operating_system.hung_directories import responding
from objstore.s3.authorization.public_policies import ACCESS_LEVELS
from objstore.s3.website import ANY_DOMAIN
from objstore.storage.layout import IDENTITY_NAME, foreign_directories
from objstore.storage.system_calls import FAILURES

__all__ = ["ROOT_ACCESS_KEY", "SECRET_KEY_MIN", "check", "root_key_problems", "website_problems"]

_DEAD_DRIVE = (*FAILURES, errno.ENOTCONN, errno.ESTALE, errno.ENODEV, errno.ENXIO)
_ACCESS_KEY = re.compile(r"[A-Za-z0-9._-]{3,128}", re.ASCII)
ROOT_ACCESS_KEY = re.compile(r"(?:(?![/,=])[!-~]){3,128}")
"""MinIO's root user is often an email address. The excluded characters separate the fields of a signature."""
_COMMAND_WORDS = frozenset(
    {"minio", "server", "gateway", "serve", "objstore-node", "&&", "||", "|", "&", ";"}
)
_IMPORT_IN_PLACE = (
    "To import it, set OBJSTORE_IMPORT_MINIO=true for `objstore-node server`. MinIO's files stay, so this needs free space "
    "for a second copy"
)
_IMPORT_ELSEWHERE = (
    "OBJSTORE_IMPORT_MINIO applies only to a new, standalone store. Start objstore on other volumes, mount all of MinIO's "
    "drives on one machine, and name them in `objstore-node import DIR --to URL`"
)
SECRET_KEY_MIN = 8
_REGION = re.compile(r"[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?", re.ASCII)
_NOT_MEANT = (
    (re.compile(r"^[\"']|[\"']$"), "is in quotes: remove them"),
    (re.compile(r"\{.*\}"), "has braces, which are not expanded: list each directory"),
    (re.compile(r"\$"), "has a variable, which is not expanded: use its value"),
    (re.compile(r"[*?]"), "has a wildcard, which is not expanded: list each directory"),
    (re.compile(r"^[A-Za-z][A-Za-z0-9+.-]*:/"), "is a URL: name a local directory"),
    (
        re.compile(r"[\s;:]+[\"']?[/~]"),
        "looks like several directories: separate them with commas only",
    ),
)
"""What people write where no shell reads it: unit files, env files, manifests. A directory may have such a name if it exists."""
_HOST = re.compile(r"(?:[A-Za-z0-9.-]+|\[[0-9A-Fa-f:.]+\])(?::[0-9]{1,5})?", re.ASCII)
_DOMAIN = re.compile(
    r"(?:[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?\.)*[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?"
)
_WEBSITE_DOMAIN = re.compile(r"([a-z0-9]([a-z0-9-]*[a-z0-9])?\.)*[a-z]([a-z0-9-]*[a-z0-9])?")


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
            yield f"{name}: {address} is not a loopback address, and --dev uses publicly known keys"


def _proxies(settings: Settings) -> Iterator[str]:
    for text in settings.listen.trusted_proxies:
        try:
            parse_network(text)
        except ValueError as error:
            yield f"trusted_proxies: {error}"


def _tls(settings: Settings) -> Iterator[str]:
    cert, key = settings.listen.tls_cert, settings.listen.tls_key
    if (cert is None) != (key is None):
        yield "tls_cert and tls_key must be set together"
    for name, file in (("tls_cert", cert), ("tls_key", key)):
        if file is None:
            continue
        if wrong := _unreachable(file):
            yield f"{name}: {wrong}"
        elif file.is_dir():
            yield f"{name}: {file} is a directory; Docker creates one if the mounted file does not exist"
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
        yield f"region: {settings.s3.region!r} must consist of at most 63 of a-z, 0-9 and -"


def website_problems(settings: Settings) -> Iterator[str]:
    """Yield a message for each website domain that is malformed, or that is a name of the S3 API or the console."""
    listen = settings.listen
    try:
        names = host_names(listen, machine=socket.gethostname())
        console = parse_address(listen.console_address or ":0").host.lower()
    except ValueError:
        return  # The rule for addresses reports it.
    for domain in listen.website_domains:
        if domain != ANY_DOMAIN and not _WEBSITE_DOMAIN.fullmatch(domain):
            yield f"website_domains: {domain!r} is not a domain name in lower case, without a scheme or port"
        elif domain in {*names.domains, *names.own, console}:
            yield f"website_domains: {domain!r} is a name of the S3 API or the console; use another, such as web.{domain}"


def _buckets(settings: Settings) -> Iterator[str]:
    for origin in settings.s3.default_cors_origins:
        if origin.count("*") > 1 or not (origin.isascii() and origin.isprintable()):
            yield f"default_cors_origins: {origin!r} is not an origin with at most one `*`"
    for entry in settings.s3.buckets:
        bucket, _, level = entry.partition(":")
        if level and level not in ACCESS_LEVELS:
            yield f"buckets: the access level in {entry!r} is not one of {', '.join(ACCESS_LEVELS)}"
        if not is_bucket_name(bucket):
            yield f"buckets: {bucket!r} is not a bucket name (3 to 63 of a-z, 0-9, `.` and `-`)"


def _ranges(settings: Settings) -> Iterator[str]:
    for row in setting_rows():
        value = value_of(settings, row)
        if row.limits is not None and value is not None:
            least, most = row.limits
            if not least <= value <= most:
                yield f"{row.names[0]}: {value} is not from {least} to {most}; set a value in this range"
    if (data := settings.storage.initial_data_tolerance).startswith("node"):
        if settings.storage.initial_tolerance > 1:
            yield f"initial_data_tolerance: with initial_tolerance 2, data survives two nodes; remove {data!r} or that setting"
        elif not settings.cluster.join:
            yield f"initial_data_tolerance: {data!r} applies to a cluster; remove it, or list the nodes in --join"
    block = settings.storage.block_bytes
    if block & (block - 1):
        yield f"block_bytes: {block} is not a power of two; use a size such as 1MiB, 4MiB or 16MiB"


def _reserve(settings: Settings) -> Iterator[str]:
    """Reject a reserve with which no drive could ever accept a write. Drives that are only full must still start."""
    reserve, sizes = settings.storage.reserve_bytes, []
    for path in responding(settings.storage.dirs) if reserve else ():
        try:
            sizes.append(space_of(_nearest_existing(path)).total_bytes)
        except OSError:
            return  # Another rule reports it, or the drive is offline.
    if sizes and max(sizes) <= reserve:
        yield (
            f"reserve_bytes: {reserve} leaves no space for data, because the largest drive has {max(sizes)} bytes; "
            "lower it, or set 0 for the default"
        )


def _choices(settings: Settings) -> Iterator[str]:
    for row in setting_rows():
        if row.choices and (value := value_of(settings, row)) not in row.choices:
            yield f"{row.name}: {value!r} is not one of {', '.join(row.choices)}"


def _throwaway(settings: Settings) -> Iterator[str]:
    storage = settings.storage
    conflicts = {f"the directory {path}": True for path in storage.all_dirs} | {
        "join": settings.cluster.join,
        "store_id": storage.store_id,
        "import_minio": storage.import_minio,
        "workers": settings.workers > 1,
    }
    names = ", ".join(name for name, value in conflicts.items() if value)
    if settings.throwaway and names:
        yield f"throwaway: this is one process with temporary data, which never opens an existing store. Remove it, or {names}"


def _directories(settings: Settings) -> Iterator[str]:
    dirs = settings.storage.dirs
    if not (dirs or settings.dev or settings.throwaway or settings.cluster.join):
        yield "dirs: name at least one directory for the data, or use --dev for temporary data"
    yield from _paths("dirs", dirs)


def _catalog_directories(settings: Settings) -> Iterator[str]:
    storage = settings.storage
    if storage.catalog_dirs and not storage.dirs:
        yield "catalog_dirs: a node needs a data directory too. Name one, or remove this setting"
    data = {volume_of(path).absolute() for path in storage.dirs}
    for path in storage.catalog_dirs:
        if path.absolute() in data:
            yield f"catalog_dirs: {path} is also a data directory. A drive has one role: remove it from one of the lists"
    yield from _paths("catalog_dirs", storage.catalog_dirs)


def _paths(name: str, dirs: Sequence[Path]) -> Iterator[str]:
    for path, times in Counter(path.absolute() for path in dirs).items():
        if times > 1:
            yield f"{name}: {path} is given {times} times"
    for path in map(volume_of, responding(dirs)):
        if not _is_utf8(path):
            yield f"{name}: {str(path)!r} is not valid UTF-8 in this locale: rename it, or set LC_ALL=C.UTF-8"
        elif wrong := _unreachable(path):
            yield f"{name}: {wrong}"
        elif os.path.exists(path):  # noqa: PTH110 - never raises
            if not path.is_dir():
                yield f"{name}: {path} is not a directory"
        elif wrong := _misread(str(path)):
            yield f"{name}: {str(path)!r} {wrong}"


def _volumes(settings: Settings) -> Iterator[str]:
    """Yield the reasons not to format the directories. Checking all of them first keeps a failed start from formatting some."""
    dirs = [path for path in responding(settings.storage.dirs) if not _unreachable(path)]
    blank = [path for path in dirs if not os.access(path / IDENTITY_NAME, os.F_OK)]
    for path in blank:
        if has_minio_data(path):
            is_new = len(blank) == len(dirs) and not settings.cluster.join
            step = _IMPORT_IN_PLACE if is_new else _IMPORT_ELSEWHERE
            yield f"dirs: {path} contains MinIO data, which objstore has not changed. {step}"
        elif len(dirs) > 1 and str(path) in _COMMAND_WORDS and not path.exists():
            yield (
                f"dirs: {str(path)!r} looks like part of a command, not a directory. For MinIO's command line, run "
                "`objstore-node server DIR`; to use it as a directory, create it first"
            )
        elif len(blank) == len(dirs):
            yield from _new_volume(path, has_buckets=settings.storage.bucket_directories)


def _nearest_existing(path: Path) -> Path:
    return next(place for place in (path, *path.absolute().parents) if os.path.exists(place))  # noqa: PTH110 - never raises


def _new_volume(path: Path, *, has_buckets: bool) -> Iterator[str]:
    existing = _nearest_existing(path)
    if existing.is_dir() and not os.access(existing, os.W_OK | os.X_OK):
        found = existing.stat()
        is_read_only = space_of(existing).is_read_only
        cause = (
            "its filesystem is read-only. Mount a writable volume there"
            if is_read_only
            else f"it belongs to user {found.st_uid} and has mode {found.st_mode & 0o7777:04o}. "
            f"Run `chown {machine.user_id()}` on it as root; for a container's volume, use `docker run --user 0`"
        )
        action = "write" if existing == path else f"create {path} in"
        yield f"dirs: user {machine.user_id()} cannot {action} {existing}: {cause}"
        return
    with suppress(OSError):  # Opening the directory reports it.
        for folder, has_files in islice(
            foreign_directories(path, is_shared=has_buckets).items(), 3
        ):
            if has_minio_data(folder):
                yield f"dirs: MinIO's data is in {folder}. To import it, name that directory, and set OBJSTORE_IMPORT_MINIO=true"
                return
            if has_files and any("xl.meta" in names for *_, names in islice(os.walk(folder), 100)):
                yield (
                    f"dirs: {path} has MinIO's objects, but not its hidden directory .minio.sys. Restore that, or start objstore "
                    "on other volumes and rescue the objects with `objstore-node import DIR --to URL`"
                )
                return
            if has_buckets and has_files:
                yield (
                    f"dirs: {folder} contains files, which objstore would not serve. Move them out of {path}, "
                    "start the server, and upload them with `mc mirror` or `aws s3 sync`"
                )
            elif not (has_buckets or has_files):
                yield (
                    f"dirs: {path} is not empty: it contains the directory {folder.name}. "
                    "Name an empty directory, or add --bucket-directories to make that a bucket"
                )


def _unreachable(path: Path) -> str:
    """Tell why nobody can say whether there is such a path: a folder on the way is closed to this user, most often."""
    try:
        path.stat()
    except (FileNotFoundError, NotADirectoryError):
        return ""
    except OSError as error:
        if error.errno in _DEAD_DRIVE:
            return ""  # The startup plan keeps it offline.
        return f"{path} is not accessible to user {machine.user_id()}: {(error.strerror or str(error)).lower()}"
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
        return "has a non-printable character"
    return next((why for pattern, why in _NOT_MEANT if pattern.search(path)), "")


def _keys(settings: Settings) -> Iterator[str]:
    access = settings.access
    if access.issuer_ca_file is not None and not os.access(access.issuer_ca_file, os.R_OK):
        yield f"issuer_ca_file: cannot read {access.issuer_ca_file}"
    secrets_file = access.issuer_secrets_file
    if secrets_file is not None and not secrets_file.is_file():
        yield f"issuer_secrets_file: there is no file {secrets_file}"
    if bool(access.root_access_key) != bool(access.root_secret_key):
        yield "root_access_key and root_secret_key must be set together"
    if access.root_access_key:
        yield from root_key_problems(access.root_access_key, access.root_secret_key)
    for user in access.users:
        if not _ACCESS_KEY.fullmatch(user.access_key):
            yield f"accounts: {user.name}: an access key has 3 to 128 of A-Z, a-z, 0-9, `.`, `_` and `-`"
        yield from _secret_key(f"accounts: {user.name}", user.secret_key)
    yield from _repeated("name", (user.name for user in access.users))
    keys = [user.access_key for user in access.users]
    yield from _repeated("access_key", [*keys, access.root_access_key] if keys else [])


def root_key_problems(access_key: str, secret_key: Secret) -> Iterator[str]:
    if not ROOT_ACCESS_KEY.fullmatch(access_key):
        yield "root: an access key has 3 to 128 ASCII characters, without spaces, `/`, `,` or `=`"
    yield from _secret_key("root", secret_key)


def _secret_key(who: str, secret_key: Secret) -> Iterator[str]:
    if len(secret_key.reveal()) < SECRET_KEY_MIN:
        yield f"{who}: a secret key has at least {SECRET_KEY_MIN} characters"
    elif not secret_key.reveal().isprintable():
        yield f"{who}: the secret key has a line break or another non-printable character"


def _repeated(what: str, values: Iterable[str]) -> Iterator[str]:
    for value, times in Counter(values).items():
        if times > 1:
            yield f"accounts: the {what} {value} is given {times} times"


_RULES = (
    _throwaway,
    _directories,
    _catalog_directories,
    _volumes,
    _addresses,
    _proxies,
    _tls,
    _names,
    website_problems,
    _buckets,
    _ranges,
    _reserve,
    _choices,
    _keys,
    kms_problems,
    ldap_problems,
    cluster_problems,
)
