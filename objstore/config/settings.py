"""The settings of a node: one frozen tree, built at startup and passed down in parts.

A setting has the same name everywhere: `log_level` in the TOML file, `OBJSTORE_LOG_LEVEL` in the environment, `--log-level` on
the command line. Each field also carries its description, unit and risk, so the sources, the help, the validation and
docs/settings.md all derive from one table (`setting_rows`).

Settings are plain data: this module opens, creates and changes nothing. `objstore.config.validation.check` reads what the values
point to, reports all problems at once and changes nothing.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import MISSING, dataclass, field, fields, replace
from enum import Enum
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

from objstore.model.limits import INLINE_BYTES_ALONE, MIB

__all__ = [
    "AccessSettings",
    "ClusterSettings",
    "Kind",
    "ListenSettings",
    "LogSettings",
    "S3Settings",
    "Secret",
    "SettingRow",
    "Settings",
    "StorageSettings",
    "UserSettings",
    "build_settings",
    "setting_rows",
]

_DAY_S = 24 * 3600


class Secret:
    """A text that never shows itself: not in `repr`, not in `str`, not in a format string."""

    __slots__ = ("_text",)

    def __init__(self, text: str) -> None:
        self._text = text

    def reveal(self) -> str:
        """Return the secret itself; call it only where the secret is used."""
        return self._text

    def __repr__(self) -> str:
        return "Secret('***')"

    def __str__(self) -> str:
        return "***"

    def __bool__(self) -> bool:
        return bool(self._text)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Secret) and other._text == self._text

    def __hash__(self) -> int:
        return hash((Secret, self._text))


class Kind(Enum):
    """How the text of a setting is read; the value is the word that the help shows."""

    PATH = "PATH"
    PATHS = "PATH..."
    ADDRESS = "HOST:PORT"
    TEXT = "TEXT"
    TEXTS = "TEXT..."
    SECRET = "SECRET"  # noqa: S105 - the word for the help, not a password
    FLAG = "true|false"
    COUNT = "COUNT"
    BYTES = "BYTES"
    SECONDS = "SECONDS"
    CHOICE = "CHOICE"
    USERS = "TABLE..."


class _Setting(NamedTuple):
    """What a field says about its setting (kept in the field's metadata)."""

    kind: Kind
    meaning: str
    danger: str = ""
    choices: tuple[str, ...] = ()
    flag: str = ""


class SettingRow(NamedTuple):
    """One setting, as the sources, the help and the documentation see it."""

    name: str
    group: str
    kind: Kind
    default: Any
    meaning: str
    danger: str
    choices: tuple[str, ...]
    flag: str

    @property
    def env(self) -> str:
        """Name in the environment; empty for tables, which only the file can hold."""
        if self.kind is Kind.USERS:
            return ""
        return f"OBJSTORE_{self.name.upper()}"

    @property
    def takes_file(self) -> bool:
        """Whether the value may be read from a file named by `<name>_file` (keys and secrets)."""
        return self.kind is Kind.SECRET or self.name == "root_access_key"


def _setting(
    kind: Kind,
    meaning: str,
    *,
    default: Any = None,
    danger: str = "",
    choices: tuple[str, ...] = (),
    flag: str | None = None,
) -> Any:
    described = _Setting(kind, meaning, danger, choices, flag if flag is not None else "auto")
    return field(default=default, metadata={"setting": described})


@dataclass(frozen=True, slots=True, kw_only=True)
class UserSettings:
    """A user who exists from the first request on (`[[users]]` in the TOML file)."""

    name: str
    access_key: str
    secret_key: Secret


@dataclass(frozen=True, slots=True, kw_only=True)
class ListenSettings:
    """Where and how connections are taken."""

    address: str = _setting(
        Kind.ADDRESS,
        "Where S3 is served. Port 0 takes a free port; `[::]:9000` listens on all addresses of both families.",
        default="127.0.0.1:9000",
        danger="Without TLS, requests and objects cross the network in the clear.",
    )
    console_address: str = _setting(
        Kind.ADDRESS,
        "Where the web console is served; empty for none. A port that is taken keeps no start from serving S3.",
        default="127.0.0.1:9001",
        danger="Without TLS, keys cross the network in the clear when somebody signs in.",
    )
    tls_cert: Path | None = _setting(
        Kind.PATH,
        "Certificate chain in PEM form, own certificate first. SIGHUP reads it again. Together with tls_key.",
    )
    tls_key: Path | None = _setting(
        Kind.PATH,
        "Private key in PEM form, without a passphrase. Together with tls_cert.",
        danger="Whoever reads the file can pose as this server: mode 0600.",
    )
    domains: tuple[str, ...] = _setting(
        Kind.TEXTS,
        "Base domains: a request for `photos.s3.example.com` with the domain `s3.example.com` names bucket `photos`. "
        "`localhost`, the machine's name, and the hosts of `address` and `public_url` are known.",
        default=(),
        flag="--domain",
    )
    public_url: str = _setting(
        Kind.TEXT,
        "Address under which clients reach this server, where that differs from `address` (proxy, NAT). "
        "Used in answers that carry a URL, and where the proxy does not pass on the `Host` header that clients signed.",
        default="",
    )
    trusted_proxies: tuple[str, ...] = _setting(
        Kind.TEXTS,
        "IP addresses or CIDR ranges of reverse proxies. For requests from them, `X-Forwarded-For` gives the client address "
        "and `X-Forwarded-Proto` the scheme, for policies, the console and logs.",
        default=(),
        flag="--trusted-proxy",
        danger="Every listed host can claim any client address and HTTPS. Each proxy must set both headers itself.",
    )
    connections_max: int = _setting(
        Kind.COUNT,
        "Open connections taken at the same time. One more takes the place of the one that has waited for a request longest; "
        "where all are busy it is answered 503 SlowDown and closed.",
        default=4096,
        danger="Each connection may hold up to 2 MiB of buffers and needs a file descriptor.",
    )
    idle_timeout_s: float = _setting(
        Kind.SECONDS, "A connection without a request is closed after this time.", default=75.0
    )
    head_timeout_s: float = _setting(
        Kind.SECONDS,
        "Time for a client to send the whole request head, from its first byte (or from connecting).",
        default=20.0,
        danger="Large values let few slow clients hold all connections.",
    )
    stall_timeout_s: float = _setting(
        Kind.SECONDS,
        "A transfer that moves no byte for this time, in either direction, is given up.",
        default=60.0,
    )
    drain_delay_s: float = _setting(
        Kind.SECONDS,
        "On SIGTERM: how long new requests are still taken while `/_/health/ready` says 503. Load balancers need "
        "a little more than the time in which they notice.",
        default=0.0,
    )
    drain_deadline_s: float = _setting(
        Kind.SECONDS,
        "On SIGTERM: how long requests in flight may take to finish before they are cut.",
        default=30.0,
        danger="A supervisor that kills earlier (Docker: 10 s) cuts requests; nothing acknowledged is lost.",
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class S3Settings:
    """What clients are told and what is taken from them."""

    region: str = _setting(
        Kind.TEXT,
        "The region that signatures name and that answers show.",
        default="us-east-1",
        danger="Clients sign with it: a change makes strict clients fail until they are told.",
    )
    region_strict: bool = _setting(
        Kind.FLAG,
        "Refuse requests signed for another region. Otherwise any region is taken.",
        default=False,
    )
    buckets: tuple[str, ...] = _setting(
        Kind.TEXTS,
        "Buckets that exist before the server says that it is ready. Existing ones are left as they are.",
        default=(),
        flag="--bucket",
    )
    takes_acls: bool = _setting(
        Kind.FLAG,
        "New buckets take access control lists (`BucketOwnerPreferred`) where their maker does not say otherwise, for programs "
        "that store with `public-read`. AWS refuses such lists.",
        default=False,
    )
    ignore_canned_acls: bool = _setting(
        Kind.FLAG,
        "Ignore a public `x-amz-acl` header where ACLs are disabled, as MinIO does. The object stays private. "
        "AWS rejects the request.",
        default=False,
    )
    default_cors_origins: tuple[str, ...] = _setting(
        Kind.TEXTS,
        "Origins that CORS allows for buckets without CORS rules, with all methods and headers. Each may contain one `*`.",
        default=(),
        flag="--default-cors-origin",
        danger="Web pages of these origins can use public buckets from any browser that reaches the server.",
    )
    default_storage_class: str = _setting(
        Kind.CHOICE,
        "Storage class of what is uploaded without one. `REDUCED_REDUNDANCY` survives the loss of one directory or machine, for "
        "1.5 bytes a byte on three of them instead of 3. What was stored before stays as it is. The same on all nodes.",
        default="STANDARD",
        choices=("STANDARD", "REDUCED_REDUNDANCY"),
        danger="Until a loss is made good, the next one takes data.",
    )

    @property
    def is_reduced(self) -> bool:
        """Whether new data survives one loss only, where nobody says otherwise."""
        return self.default_storage_class == "REDUCED_REDUNDANCY"


@dataclass(frozen=True, slots=True, kw_only=True)
class StorageSettings:
    """Where the bytes live and how they are cut."""

    dirs: tuple[Path, ...] = _setting(
        Kind.PATHS,
        "Directories that hold the data, one a drive. Missing ones are created at the first start only.",
        default=(),
        flag="",
        danger="Two directories on one disk look like two drives and are lost together.",
    )
    store_id: str = _setting(
        Kind.TEXT,
        "Id of the only store to open (`cluster_id` of `/_/health/cluster`). Where the directories hold another one, or none "
        "because nothing is mounted, the start is refused; without it empty directories may become a new store.",
        default="",
    )
    bucket_directories: bool = _setting(
        Kind.FLAG,
        "Create a bucket for each empty subdirectory of a data directory, as MinIO does after `mkdir`.",
        default=False,
    )
    inline_limit_bytes: int | None = _setting(
        Kind.BYTES,
        "Objects up to this size are kept in the metadata row: one write, one flush. At most 128 KiB, which is also what "
        "one or two directories take where nothing is said; three and more, whose catalogue is replicated, take 16 KiB.",
        danger="Inline bytes go through the log to every replica and grow the metadata files.",
    )
    block_bytes: int = _setting(
        Kind.BYTES,
        "Larger objects are cut into blocks of this size. New objects only; a power of two from 64 KiB to 64 MiB.",
        default=4 * MIB,
        danger="Each upload in flight holds about two blocks in memory; where there are few, all together up to 24 MiB more.",
    )
    trash_retention_s: float = _setting(
        Kind.SECONDS,
        "How long the files of deleted data are kept before their space is given back.",
        default=float(_DAY_S),
        danger="0 gives space back at once and leaves no second chance after a mistake in the field.",
    )
    sweep_age_s: float = _setting(
        Kind.SECONDS,
        "Files on drives that nothing refers to are found and removed when the write that left them began so long ago, or before "
        "the server was started.",
        default=float(_DAY_S),
        danger="No single upload or part may take longer: it is refused at its end.",
    )
    sweep_every_s: float = _setting(
        Kind.SECONDS,
        "How often drives are searched for such files.",
        default=6 * 3_600.0,
        danger="A search lists every file and reads all of the metadata, slowly.",
    )
    reserve_bytes: int = _setting(
        Kind.BYTES,
        "Free space that a drive keeps: below it new data is refused, deletes still work. 0 takes 2 % of the filesystem, "
        "at least 1 GiB, yet never more than a tenth of it.",
        default=0,
        danger="A metadata store that runs out of space can take no deletes either: leave it some.",
    )

    @property
    def inline_bytes_max(self) -> int:
        """The size up to which an object is kept in its row; decided at the start where nobody chose it."""
        return INLINE_BYTES_ALONE if self.inline_limit_bytes is None else self.inline_limit_bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class AccessSettings:
    """Keys known from the start. Without root keys a random pair is made at the first start and kept."""

    root_access_key: str = _setting(
        Kind.TEXT,
        "Access key of root. Also from the file named by `root_access_key_file`.",
        default="",
        flag="",
    )
    root_secret_key: Secret = _setting(
        Kind.SECRET,
        "Secret key of root, at least 8 characters. Also from the file named by `root_secret_key_file`.",
        default=Secret(""),
        flag="",
        danger="Root may do everything. Prefer the file: the environment of a process can be read by its user.",
    )
    users: tuple[UserSettings, ...] = _setting(
        Kind.USERS,
        "Users known at start: tables with `name`, `access_key` and `secret_key` or `secret_key_file`. TOML only.",
        default=(),
        flag="",
    )
    ignore_unknown_roles: bool = _setting(
        Kind.FLAG,
        "While the caller's account has no roles, `AssumeRole` ignores an unknown `RoleArn` and grants the caller's own "
        "permissions, as MinIO does.",
        default=False,
    )
    issuer_key_hosts: tuple[str, ...] = _setting(
        Kind.TEXTS,
        "Hosts (`HOST` or `HOST:PORT`) from which keys of OpenID Connect issuers may be fetched beside the issuers themselves; "
        "`www.googleapis.com` for Google.",
        default=(),
        flag="--issuer-key-host",
        danger="The server sends requests there when an issuer says so.",
    )
    issuer_secrets_file: Path | None = _setting(
        Kind.PATH,
        "File with a line for each OpenID Connect issuer that wants a client secret when people sign in to the console: "
        "its URL, a space, and the secret. It is read at each such sign-in.",
        danger="Whoever reads it can pose as the console at the issuer: mode 0600.",
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterSettings:
    """Other machines, which serve one store together."""

    peer_address: str = _setting(
        Kind.ADDRESS,
        "The address at which other nodes reach this one: an IP address or name of this machine, with a port.",
        default="",
    )
    join: tuple[str, ...] = _setting(
        Kind.TEXTS,
        "Seeds: the addresses of one or more running nodes, or a DNS name that resolves to them. The default port is that of "
        "`peer_address`. To create a cluster, give its first nodes the same list of all of them, or one name that resolves to at "
        "least three. The first node of a list may bring its standalone store.",
        default=(),
    )
    cluster_secret_file: Path | None = _setting(
        Kind.PATH,
        "File that `objstore-node cluster secret` made, the same on all nodes.",
        danger="Whoever reads it can join the cluster: mode 0600.",
    )
    control: str = _setting(
        Kind.TEXT,
        "The control store of the cluster. With `own`, one, three or five nodes run the `etcd` of their machine on the two ports "
        "above that of `peer_address`. `etcd://HOST:2379,...` uses an existing one, with `?prefix=`, `ca=`, `cert=`, `key=`, "
        "`user:password@`.",
        default="own",
        danger="Everybody on the machine sees a password in a command: put it into the environment or the file.",
    )
    witness: bool = _setting(
        Kind.FLAG,
        "This node has a vote, and copies of names, metadata and small objects, no other data. It is the third machine beside "
        "two that hold it, and takes a directory.",
        default=False,
    )
    zone: str = _setting(
        Kind.TEXT,
        "The failure zone of this node, such as a rack or a room. Copies, shards and catalog replicas are spread over the zones. "
        "Changing it moves data. Without it a node keeps its last zone; a node that never had one is in `zone-1`.",
        default="",
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class LogSettings:
    """What is told to standard error."""

    log_level: str = _setting(
        Kind.CHOICE,
        "Least weight of an event that is written. `info` writes no line for each request; `debug` does.",
        default="info",
        choices=("debug", "info", "warning", "error"),
    )
    log_format: str = _setting(
        Kind.CHOICE,
        "`console` for people, `json` for collectors: one object a line.",
        default="console",
        choices=("console", "json"),
    )
    audit_log: str = _setting(
        Kind.TEXT,
        "File to which the audit log is appended, one JSON line per request, or `-` for standard output. Empty disables it.",
        default="",
    )
    traces: bool = _setting(
        Kind.FLAG,
        "Export OpenTelemetry traces, configured by the standard `OTEL_*` variables. Requires the extra `objstore[otel]`.",
        default=False,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """All settings of one node."""

    listen: ListenSettings = ListenSettings()
    s3: S3Settings = S3Settings()
    storage: StorageSettings = StorageSettings()
    access: AccessSettings = AccessSettings()
    cluster: ClusterSettings = ClusterSettings()
    log: LogSettings = LogSettings()
    workers: int = _setting(
        Kind.COUNT,
        "Processes that serve S3 on one port. The first one owns the data; with more than one, the others read the "
        "same files and send their changes to it, and ask other nodes by themselves. One is the default on any machine: alone "
        "it takes up to twice as many small writes, whose commits meet in the first process anyway. Large downloads gain from "
        "a second one.",
        default=1,
        danger="Each process takes about 100 MiB of memory, and `connections_max` holds for each of them.",
    )
    dev: bool = _setting(
        Kind.FLAG,
        "Development mode: root is `objstore` / `objstore-dev`, loopback addresses only, "
        "temporary data unless a directory is given.",
        default=False,
        danger="Everybody on this machine knows the keys.",
    )

    @property
    def is_alone(self) -> bool:
        """Whether no other process changes what this one has: it may remember more then."""
        return self.workers == 1 and not self.cluster.join


@cache
def setting_rows() -> tuple[SettingRow, ...]:
    """Return all settings in the order of the documentation."""
    return tuple(_rows_of(Settings, ""))


def _rows_of(part: type, group: str) -> Iterator[SettingRow]:
    for item in fields(part):
        described = item.metadata.get("setting")
        if described is None:
            yield from _rows_of(type(item.default), item.name)
            continue
        default = None if item.default is MISSING else item.default
        flag = described.flag if described.flag != "auto" else "--" + item.name.replace("_", "-")
        yield SettingRow(
            item.name,
            group,
            described.kind,
            default,
            described.meaning,
            described.danger,
            described.choices,
            flag,
        )


def build_settings(values: dict[str, Any]) -> Settings:
    """Put values, by name of setting, into a tree; what is not given keeps its default."""
    groups: dict[str, dict[str, Any]] = {}
    for row in setting_rows():
        if row.name in values:
            groups.setdefault(row.group, {})[row.name] = values[row.name]
    top = groups.pop("", {})
    defaults = Settings()
    for group, given in groups.items():
        top[group] = replace(getattr(defaults, group), **given)
    return Settings(**top)
