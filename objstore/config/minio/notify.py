"""Translation of MinIO's `MINIO_NOTIFY_KIND_SETTING[_ID]` variables into outbound targets."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import Final

from objstore.config.minio.variables import MinioVariables
from objstore.config.text import decode
from objstore.model.errors import InvalidArgument
from objstore.model.startup import StartupError
from objstore.model.targets import Target, check_target

__all__ = ["notify_targets"]

_SWITCH: Final = re.compile(r"MINIO_NOTIFY_([A-Z]+)_ENABLE(_.+)?")
_MQTT_SCHEMES: Final = {"tcp": "mqtt", "ssl": "mqtts", "tls": "mqtts", "tcps": "mqtts"}
_UNSUPPORTED: Final = {
    "webhook": ("CLIENT_CERT",),
    "nats": ("CLIENT_CERT", "USER_CREDENTIALS", "NKEY_SEED"),
    "kafka": ("TLS_CLIENT_CERT",),
}
"""Settings without which the target would reject every connection."""


class _Group:
    """The variables of one target."""

    def __init__(self, variables: MinioVariables, kind: str, suffix: str) -> None:
        self._variables = variables
        self._kind = kind
        self._suffix = suffix

    def name(self, setting: str) -> str:
        return f"MINIO_NOTIFY_{self._kind.upper()}_{setting}{self._suffix}"

    def text(self, setting: str) -> str:
        return self._variables.text(self.name(setting))

    def required(self, setting: str) -> str:
        if not (value := self.text(setting)):
            raise StartupError(f"{self.name('ENABLE')} is on, but {self.name(setting)} is not set")
        return value

    def is_on(self, setting: str) -> bool:
        return self._variables.is_on(self.name(setting), default="off")

    def switch(self, setting: str) -> str:
        return "on" if self.is_on(setting) else "off"

    def file(self, setting: str) -> str:
        if not (path := self.text(setting)):
            return ""
        try:
            return decode(Path(path).read_bytes())
        except (OSError, ValueError) as error:
            raise StartupError(f"{self.name(setting)}: cannot read {path}: {error}") from error


def _webhook(group: _Group) -> dict[str, str]:
    return {"url": group.required("ENDPOINT"), "auth_token": group.text("AUTH_TOKEN")}


def _nats(group: _Group) -> dict[str, str]:
    return {
        "url": f"{'tls' if group.is_on('TLS') else 'nats'}://{_host(group)}",
        "subject": group.required("SUBJECT"),
        "jetstream": group.switch("JETSTREAM"),
        "username": group.text("USERNAME"),
        "password": group.text("PASSWORD"),
        "token": group.text("TOKEN"),
        "ca": group.file("CERT_AUTHORITY"),
    }


def _redis(group: _Group) -> dict[str, str]:
    return {
        "url": f"redis://{_host(group)}",
        "key": group.required("KEY"),
        "layout": group.text("FORMAT") or "namespace",
        "username": group.text("USER"),
        "password": group.text("PASSWORD"),
    }


def _amqp(group: _Group) -> dict[str, str]:
    return {
        "url": group.required("URL"),
        "exchange": group.text("EXCHANGE"),
        "exchange_type": group.text("EXCHANGE_TYPE"),
        "routing_key": group.text("ROUTING_KEY"),
        "durable": group.switch("DURABLE"),
        "mandatory": group.switch("MANDATORY"),
    }


def _mqtt(group: _Group) -> dict[str, str]:
    scheme, _, rest = group.required("BROKER").partition("://")
    return {
        "url": f"{_MQTT_SCHEMES.get(scheme, scheme)}://{rest}",
        "topic": group.required("TOPIC"),
        "qos": "2" if group.text("QOS") == "2" else "1",
        "username": group.text("USERNAME"),
        "password": group.text("PASSWORD"),
    }


def _kafka(group: _Group) -> dict[str, str]:
    mechanism = group.text("SASL_MECHANISM").upper()
    login = {
        "username": group.text("SASL_USERNAME"),
        "password": group.text("SASL_PASSWORD"),
        "sasl_mechanism": re.sub(r"^SHA(\d+)$", r"SCRAM-SHA-\1", mechanism),
    }
    brokers = group.required("BROKERS").replace(" ", "")
    return {
        "url": f"{'kafkas' if group.is_on('TLS') else 'kafka'}://{brokers}",
        "topic": group.required("TOPIC"),
        **(login if group.is_on("SASL") else {}),
    }


def _host(group: _Group) -> str:
    return group.required("ADDRESS").rpartition("://")[2]


_KINDS: Final[dict[str, Callable[[_Group], dict[str, str]]]] = {
    "webhook": _webhook,
    "nats": _nats,
    "redis": _redis,
    "amqp": _amqp,
    "mqtt": _mqtt,
    "kafka": _kafka,
}


def notify_targets(variables: MinioVariables) -> list[Target]:
    """Return the enabled targets. The variables of other kinds stay unread, so the banner lists them. Raises `StartupError`."""
    targets = []
    for found in filter(None, map(_SWITCH.fullmatch, variables.names())):
        kind, suffix = found[1].lower(), found[2] or ""
        group = _Group(variables, kind, suffix)
        if kind not in _KINDS or not group.is_on("ENABLE"):
            continue
        if setting := next(filter(group.text, _UNSUPPORTED.get(kind, ())), None):
            raise StartupError(
                f"{group.name(setting)} is not supported",
                next_step="authenticate to the target with a password or token",
            )
        options = {name: value for name, value in _KINDS[kind](group).items() if value}
        url, name = options.pop("url"), f"{kind}-{suffix[1:] or '_'}"
        target = Target(name, kind, url, options | {"format": "minio"}, "environment")
        try:
            check_target(target)
        except InvalidArgument as error:
            raise StartupError(f"{group.name('*')}: {error.message}") from error
        targets.append(target)
    return targets
