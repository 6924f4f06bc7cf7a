"""Outbound targets: the named addresses to which the store sends events and replicas, their options and their ARNs.

Only administrators define targets. Bucket configurations refer to them by ARN and never contain an address.
"""

from __future__ import annotations

import re
from fnmatch import fnmatchcase
from typing import Final, Literal, NamedTuple
from urllib.parse import urlsplit

import msgspec

from objstore.model.errors import InvalidArgument

__all__ = [
    "DISABLED_SUFFIX",
    "KINDS",
    "Option",
    "Target",
    "TargetKind",
    "check_target",
    "mc_prefix",
    "target_name",
]

DISABLED_SUFFIX: Final = ".disabled"
"""Ends the name of a target with `enable=off` in `mc admin config`, so that no rule refers to it."""
_NAME: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,79}")
_HOST: Final = re.compile(r"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9_][A-Za-z0-9_.-]*)(?::(\d{1,5}))?")
_ACCOUNT: Final = "000000000000"
_VALUE_CHARACTERS_MAX: Final = 64 * 1024
_SWITCH: Final = ("on", "off")
_PROTECTIONS: Final = ("kms", "encryption", "lock")


class Option(NamedTuple):
    """An option of a kind of target."""

    name: str
    meaning: str
    default: str = ""
    is_secret: bool = False
    is_required: bool = False
    choices: tuple[str, ...] = ()
    maximum: int = 0
    """If not 0, the value is an integer from 1 to this."""


class TargetKind(NamedTuple):
    """The URL schemes and options that a kind of target accepts."""

    example_url: str
    schemes: tuple[str, ...]
    options: tuple[Option, ...]


_COMMON: Final = (
    Option("ca", "PEM certificates to trust besides those of the system."),
    Option("buckets", "Comma-separated patterns of the buckets that may use the target.", "*"),
    Option(
        "accounts",
        "Comma-separated names or IDs of the accounts that may use it besides root's, or `*`.",
    ),
)
_EVENTS: Final = (
    Option("format", "The layout of event messages.", "s3", choices=("s3", "minio")),
    Option("timeout", "Seconds to wait for a connection or acknowledgement.", "10", maximum=300),
    *_COMMON,
)
_LOGIN: Final = (Option("username", "User name."), Option("password", "Password.", is_secret=True))

KINDS: Final = {
    "webhook": TargetKind(
        "https://hooks.example.com/events",
        ("http", "https"),
        (
            Option("auth_token", "Bearer token, or a whole Authorization value.", is_secret=True),
            Option(
                "connections",
                "Maximum number of concurrent requests from each node.",
                "16",
                maximum=256,
            ),
            Option("batch", "Maximum number of records in one request.", "1", maximum=1000),
            *_EVENTS,
        ),
    ),
    "nats": TargetKind(
        "nats://nats.example.com:4222",
        ("nats", "tls"),
        (
            Option("subject", "Subject to publish to.", is_required=True),
            Option("jetstream", "Wait until a stream has stored an event.", "on", choices=_SWITCH),
            Option("token", "Authentication token.", is_secret=True),
            *_LOGIN,
            *_EVENTS,
        ),
    ),
    "redis": TargetKind(
        "redis://redis.example.com:6379/0",
        ("redis", "rediss"),
        (
            Option("key", "Key of the stream, hash or list.", is_required=True),
            Option(
                "layout",
                "A stream, a hash of current objects, or a list.",
                "stream",
                choices=("stream", "namespace", "access"),
            ),
            Option("max_length", "Trim the stream to about this length.", maximum=10**12),
            *_LOGIN,
            *_EVENTS,
        ),
    ),
    "amqp": TargetKind(
        "amqp://rabbitmq.example.com:5672/",
        ("amqp", "amqps"),
        (
            Option("exchange", "Exchange to publish to; empty for the default exchange."),
            Option("routing_key", "Routing key; with the default exchange, the queue's name."),
            Option(
                "exchange_type",
                "If set, declare the exchange with this type.",
                choices=("direct", "fanout", "topic", "headers"),
            ),
            Option("durable", "Declare the exchange as durable.", "on", choices=_SWITCH),
            Option("mandatory", "Retry events that reach no queue.", "on", choices=_SWITCH),
            *_LOGIN,
            *_EVENTS,
        ),
    ),
    "mqtt": TargetKind(
        "mqtt://mosquitto.example.com:1883",
        ("mqtt", "mqtts"),
        (
            Option("topic", "Topic to publish to.", is_required=True),
            Option("qos", "Quality of service.", "1", choices=("1", "2")),
            *_LOGIN,
            *_EVENTS,
        ),
    ),
    "kafka": TargetKind(
        "kafka://kafka1.example.com:9092,kafka2.example.com:9092",
        ("kafka", "kafkas"),
        (
            Option("topic", "Topic to publish to.", is_required=True),
            Option(
                "sasl_mechanism",
                "Used if a user name is set.",
                "PLAIN",
                choices=("PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"),
            ),
            *_LOGIN,
            *_EVENTS,
        ),
    ),
    "s3": TargetKind(
        "https://s3.example.com",
        ("http", "https"),
        (
            Option("access_key", "Access key. Required if `credentials` is `keys`."),
            Option("secret_key", "Secret key.", is_secret=True),
            Option("session_token", "Session token of temporary keys.", is_secret=True),
            Option(
                "credentials",
                "The keys above, or the server's AWS credentials, without or with the instance metadata service.",
                "keys",
                choices=("keys", "aws", "aws-instance"),
            ),
            Option("profile", "The server's AWS profile to use instead of the default one."),
            Option("region", "Region to sign requests for.", "us-east-1"),
            Option(
                "destinations",
                "Comma-separated patterns of the remote buckets that rules may write to.",
                "*",
            ),
            Option(
                "may_drop",
                "Comma-separated protections that replicas may lose if the store lacks them: `kms`, `encryption` or `lock`.",
            ),
            *_COMMON,
        ),
    ),
}


class Target(msgspec.Struct, frozen=True):
    """A target with its credentials."""

    name: str
    kind: str
    url: str
    options: dict[str, str] = {}
    source: Literal["api", "environment"] = "api"
    """A target from `MINIO_NOTIFY_*` variables has the name `KIND-ID`."""

    def __repr__(self) -> str:
        return f"Target({self.name!r}, {self.kind!r})"

    def option(self, name: str) -> str:
        """Return the value of an option, or its default."""
        default = next(one.default for one in KINDS[self.kind].options if one.name == name)
        return self.options.get(name) or default

    def flag(self, name: str) -> bool:
        return self.option(name) == "on"

    @property
    def takes_events(self) -> bool:
        return self.kind != "s3"

    @property
    def uses_server_credentials(self) -> bool:
        return self.kind == "s3" and self.option("credentials") != "keys"

    @property
    def hosts(self) -> str:
        """The URL's host and port. A Kafka URL can list several, separated by commas."""
        return urlsplit(self.url).netloc.rpartition("@")[2]

    @property
    def address(self) -> str:
        """The URL without the parts that can hold credentials: user, password and query."""
        parts = urlsplit(self.url)
        return f"{parts.scheme}://{self.hosts}{parts.path}"

    def allows(self, bucket: str) -> bool:
        return any(fnmatchcase(bucket, one) for one in self.listed("buckets"))

    def reaches(self, remote_bucket: str) -> bool:
        return any(fnmatchcase(remote_bucket, one) for one in self.listed("destinations"))

    def listed(self, name: str) -> list[str]:
        """Return the entries of a comma-separated option."""
        return [one.strip() for one in self.option(name).split(",") if one.strip()]

    def arn(self, region: str) -> str:
        if self.source == "environment":
            return f"arn:minio:sqs::{self.name.partition('-')[2]}:{self.kind}"
        if self.takes_events:
            return f"arn:aws:sqs:{region or 'us-east-1'}:{_ACCOUNT}:{self.name}"
        return f"arn:aws:s3::{_ACCOUNT}:target/{self.name}"


def mc_prefix(bucket_id: bytes) -> str:
    """Return the start of the names of the targets that `mc replicate add` creates for a bucket."""
    return f"mc-{bucket_id.hex()}-"


def target_name(arn: str) -> str | None:
    """Return the name of the target that an ARN refers to, or None if it is malformed. Region and account are ignored."""
    parts = arn.split(":")
    if len(parts) < 6 or parts[0] != "arn":
        return None
    name = f"{parts[5]}-{parts[4]}" if parts[1] == "minio" else parts[-1].rpartition("/")[2]
    return name if _NAME.fullmatch(name) else None


def check_target(target: Target) -> None:
    """Raise `InvalidArgument` for an invalid definition. The message never shows a URL or a value."""
    if not _NAME.fullmatch(target.name):
        raise InvalidArgument("A target name has 1 to 80 letters, digits, `_`, `.` or `-`.")
    kind = KINDS.get(target.kind)
    if kind is None:
        raise InvalidArgument(f"The kind of a target is one of {', '.join(KINDS)}.")
    if not _is_url(target, kind):
        raise InvalidArgument(
            f"The URL of a {target.kind} target must be like {kind.example_url}, in ASCII and without spaces. "
            f"Its scheme is {' or '.join(kind.schemes)}."
        )
    names = [option.name for option in kind.options]
    if unknown := sorted(target.options.keys() - names):
        raise InvalidArgument(
            f"A {target.kind} target has no option {unknown[0][:40]!r}. Its options are {', '.join(names)}."
        )
    for option in kind.options:
        if problem := _problem(option, target.options.get(option.name, "")):
            raise InvalidArgument(f"The option {option.name} of a {target.kind} target {problem}.")
    if target.kind == "s3":
        _check_credentials(target)
        if not set(target.listed("may_drop")).issubset(_PROTECTIONS):
            raise InvalidArgument(f"The option may_drop takes only {', '.join(_PROTECTIONS)}.")


def _check_credentials(target: Target) -> None:
    keys = ("access_key", "secret_key")
    uses_keys = not target.uses_server_credentials
    for name in ("profile",) if uses_keys else (*keys, "session_token"):
        if target.option(name):
            raise InvalidArgument(
                f"The option {name} has no effect with credentials={target.option('credentials')}. Change one of the two."
            )
    for name in keys if uses_keys else ():
        if not target.option(name):
            raise InvalidArgument(f"The option {name} of a s3 target is required.")


def _is_url(target: Target, kind: TargetKind) -> bool:
    if not re.fullmatch(r"[!-~]{1,4096}", target.url):
        return False
    try:
        scheme, hosts = urlsplit(target.url).scheme, target.hosts
    except ValueError:
        return False
    found = map(_HOST.fullmatch, hosts.split(",") if target.kind == "kafka" else [hosts])
    return scheme in kind.schemes and all(one and 0 < int(one[2] or 1) < 65536 for one in found)


def _problem(option: Option, value: str) -> str:
    if not value:
        return "is required" if option.is_required else ""
    if len(value) > _VALUE_CHARACTERS_MAX:
        return "is longer than 64 KiB"
    if option.choices and value not in option.choices:
        return f"must be one of {', '.join(option.choices)}"
    if option.maximum and not (
        re.fullmatch(r"[0-9]{1,15}", value) and 0 < int(value) <= option.maximum
    ):
        return f"must be an integer from 1 to {option.maximum}"
    if option.name == "ca":
        is_pem = "-----BEGIN CERTIFICATE-----" in value
        return (
            ""
            if is_pem
            else "must contain PEM certificates; use `target add --option-file ca=FILE`"
        )
    if option.name in {"subject", "topic"} and re.search(r"[ *>#+]", value):
        return "must not contain spaces or wildcards"
    return "" if value.isprintable() else "must not contain control characters"
