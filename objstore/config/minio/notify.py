"""Translation between MinIO's `notify_KIND` settings and outbound targets, and the `MINIO_NOTIFY_KIND_SETTING[_ID]` variables."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from msgspec.structs import replace

from objstore.config.minio.variables import SWITCHES, MinioVariables
from objstore.config.text import decode
from objstore.model.errors import InvalidArgument
from objstore.model.startup import StartupError
from objstore.model.targets import Target, check_target

__all__ = ["NOTIFY_KINDS", "TargetSettings", "notify_targets", "settings_of", "translate"]

_SWITCH: Final = re.compile(r"MINIO_NOTIFY_([A-Z]+)_ENABLE(_.+)?")
_MQTT_SCHEMES: Final = {"tcp": "mqtt", "ssl": "mqtts", "tls": "mqtts", "tcps": "mqtts"}


class TargetSettings(NamedTuple):
    """The settings of one target, by their keys in `mc admin config`. Methods raise `InvalidArgument`."""

    text: Callable[[str], str]
    """Returns a value, or an empty string."""
    name: Callable[[str], str] = lambda key: key
    """Returns what the user calls a key."""

    def required(self, key: str) -> str:
        if not (value := self.text(key)):
            raise InvalidArgument(f"{self.name('enable')} is on, but {self.name(key)} is not set")
        return value

    def is_on(self, key: str) -> bool:
        word = self.text(key).lower() or "off"
        if word not in SWITCHES:
            raise InvalidArgument(f"{self.name(key)}: {word!r} is neither `on` nor `off`")
        return SWITCHES[word]

    def switch(self, key: str) -> str:
        return "on" if self.is_on(key) else "off"

    def file(self, key: str) -> str:
        if not (path := self.text(key)):
            return ""
        try:
            return decode(Path(path).read_bytes())
        except (OSError, ValueError) as error:
            raise InvalidArgument(f"{self.name(key)}: cannot read {path}: {error}") from error


def _webhook(settings: TargetSettings) -> dict[str, str]:
    return {"url": settings.required("endpoint")}


def _nats(settings: TargetSettings) -> dict[str, str]:
    return {
        "url": f"{'tls' if settings.is_on('tls') else 'nats'}://{_host(settings)}",
        "subject": settings.required("subject"),
        "jetstream": settings.switch("jetstream"),
        "ca": settings.file("cert_authority"),
    }


def _redis(settings: TargetSettings) -> dict[str, str]:
    return {
        "url": f"redis://{_host(settings)}",
        "key": settings.required("key"),
        "layout": settings.text("format") or "namespace",
    }


def _amqp(settings: TargetSettings) -> dict[str, str]:
    return {
        "url": settings.required("url"),
        "durable": settings.switch("durable"),
        "mandatory": settings.switch("mandatory"),
    }


def _mqtt(settings: TargetSettings) -> dict[str, str]:
    scheme, _, rest = settings.required("broker").partition("://")
    return {
        "url": f"{_MQTT_SCHEMES.get(scheme, scheme)}://{rest}",
        "topic": settings.required("topic"),
        "qos": "2" if settings.text("qos") == "2" else "1",
    }


def _kafka(settings: TargetSettings) -> dict[str, str]:
    mechanism = settings.text("sasl_mechanism").upper()
    brokers = settings.required("brokers").replace(" ", "")
    return {
        "url": f"{'kafkas' if settings.is_on('tls') else 'kafka'}://{brokers}",
        "topic": settings.required("topic"),
        "sasl_mechanism": re.sub(r"^SHA(\d+)$", r"SCRAM-SHA-\1", mechanism),
        **(
            {} if settings.is_on("sasl") else {"username": "", "password": "", "sasl_mechanism": ""}
        ),
    }


def _host(settings: TargetSettings) -> str:
    return settings.required("address").rpartition("://")[2]


class NotifyKind(NamedTuple):
    """One of MinIO's `notify_` subsystems."""

    convert: Callable[[TargetSettings], dict[str, str]]
    """Returns the URL, and the options that are more than a copy of their setting."""
    address: str
    """The key that has the URL or the hosts."""
    options: dict[str, str]
    """The option for each key that has one."""
    switches: tuple[str, ...] = ()
    """Other keys that have an effect."""
    unsupported: tuple[str, ...] = ()
    """Keys without which the target would reject every connection."""
    ignored: str = ""
    """The other keys that MinIO has, besides those of all kinds."""


def _same(*keys: str) -> dict[str, str]:
    return {key: key for key in keys}


NOTIFY_KINDS: Final = {
    "webhook": NotifyKind(
        _webhook,
        "endpoint",
        _same("auth_token"),
        unsupported=("client_cert",),
        ignored="client_key",
    ),
    "nats": NotifyKind(
        _nats,
        "address",
        _same("subject", "jetstream", "username", "password", "token"),
        switches=("tls",),
        unsupported=("client_cert", "user_credentials", "nkey_seed"),
        ignored="client_key tls_skip_verify tls_handshake_first ping_interval streaming streaming_async "
        "streaming_max_pub_acks_in_flight streaming_cluster_id",
    ),
    "redis": NotifyKind(
        _redis, "address", _same("key", "password") | {"format": "layout", "user": "username"}
    ),
    "amqp": NotifyKind(
        _amqp,
        "url",
        _same("exchange", "exchange_type", "routing_key", "durable", "mandatory"),
        ignored="no_wait internal auto_deleted delivery_mode publisher_confirms",
    ),
    "mqtt": NotifyKind(
        _mqtt,
        "broker",
        _same("topic", "qos", "username", "password"),
        ignored="keep_alive_interval reconnect_interval",
    ),
    "kafka": NotifyKind(
        _kafka,
        "brokers",
        _same("topic", "sasl_mechanism")
        | {"sasl_username": "username", "sasl_password": "password"},
        switches=("tls", "sasl"),
        unsupported=("tls_client_cert", "client_tls_cert"),
        ignored="client_tls_key tls_client_auth tls_skip_verify version batch_size batch_commit_timeout "
        "compression_codec compression_level",
    ),
}


def translate(kind: str, target_id: str, settings: TargetSettings) -> Target:
    """Return the target `KIND-ID` that the settings describe. Raises `InvalidArgument`."""
    row = NOTIFY_KINDS[kind]
    if key := next(filter(settings.text, row.unsupported), None):
        raise InvalidArgument(
            f"{settings.name(key)} is not supported; authenticate to the target with a password or token instead"
        )
    copied = {option: settings.text(key) for key, option in row.options.items()}
    options = {name: value for name, value in (copied | row.convert(settings)).items() if value}
    url = options.pop("url")
    target = Target(f"{kind}-{target_id or '_'}", kind, url, options | {"format": "minio"})
    try:
        check_target(target)
    except InvalidArgument as error:
        raise InvalidArgument(f"{settings.name('*')}: {error.message}") from error
    return target


def settings_of(target: Target) -> dict[str, str]:
    """Return the settings that `translate` turns into a target, with its secrets."""
    row = NOTIFY_KINDS[target.kind]
    switches = {
        "tls": urlsplit(target.url).scheme in {"tls", "kafkas"},
        "sasl": bool(target.options.keys() & {"username", "sasl_mechanism"}),
    }
    is_url = row.address not in {"address", "brokers"}
    return {
        row.address: target.url if is_url else target.url.partition("://")[2],
        **{key: target.option(option) for key, option in row.options.items()},
        **{key: "on" if switches[key] else "off" for key in row.switches},
    }


def _from_variables(variables: MinioVariables, kind: str, suffix: str) -> TargetSettings:
    def name(key: str) -> str:
        return f"MINIO_NOTIFY_{kind.upper()}_{key.upper()}{suffix}"

    return TargetSettings(lambda key: variables.text(name(key)), name)


def notify_targets(variables: MinioVariables) -> list[Target]:
    """Return the enabled targets. The variables of other kinds stay unread, so the banner lists them. Raises `StartupError`."""
    targets = []
    for found in filter(None, map(_SWITCH.fullmatch, variables.names())):
        kind, suffix = found[1].lower(), found[2] or ""
        settings = _from_variables(variables, kind, suffix)
        try:
            if kind in NOTIFY_KINDS and settings.is_on("enable"):
                target = translate(kind, suffix[1:], settings)
                targets.append(replace(target, source="environment"))
        except InvalidArgument as error:
            raise StartupError(error.message) from error
    return targets
