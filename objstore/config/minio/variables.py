"""MinIO's environment variables: reads them, and sorts them into translated, ignored and unsupported ones."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from objstore.config.kms import parse_secret_keys
from objstore.config.minio.classification import Effect, Rule, rule_for
from objstore.config.quantities import parse_duration
from objstore.config.settings import Secret
from objstore.config.sources import first_line, is_service_link
from objstore.config.text import decode, plain, unquoted
from objstore.model.key_ids import KEY_NAME_RULE, is_key_name
from objstore.model.startup import StartupError

__all__ = ["SWITCHES", "MinioVariables", "is_default", "parse_env_file"]

_SECRETS: Final = Path("/run/secrets")
"""A relative name in a `_FILE` variable refers to a Docker secret."""
_IMAGE_DEFAULTS: Final = frozenset({"access_key", "secret_key", "kms_master_key", "config.env"})
"""MinIO's image sets `_FILE` variables to these names, which mean nothing unless the file exists."""
_KEY_PAIRS: Final = (
    ("MINIO_ROOT_USER", "MINIO_ROOT_PASSWORD"),
    ("MINIO_ACCESS_KEY", "MINIO_SECRET_KEY"),
)
_BITNAMI_CERTS: Final = "/certs"
_ON: Final = frozenset({"on", "true", "yes", "1", "enabled"})
_OFF: Final = frozenset({"off", "false", "no", "0", "disabled"})
SWITCHES: Final = dict.fromkeys(_ON, True) | dict.fromkeys(_OFF, False)
_METRICS_AUTH: Final = {"": "", "jwt": "all", "public": "none"}
_ASSIGNMENT: Final = re.compile(r"(?:export\s+)?([A-Za-z_][A-Za-z0-9_]*)\s*=(.*)")
_COMMENTED: Final = re.compile(r"""("[^"]*"|'[^']*'|(?!\s*["']).*?)\s+#.*""")
_CREDENTIAL: Final = re.compile(
    r"(?!MINIO_KMS_|.*_FILE$).*(PASSWORD|SECRET|TOKEN|ROOT_USER|ACCESS_KEY)"
)
"""MinIO takes a trailing comment as part of the value. A credential keeps it, because clients have it in that form."""


def parse_env_file(text: str) -> dict[str, str]:
    """Parse `NAME=value` lines, with optional `export`, quotes and comments.

    Raises `ValueError`, which never shows a value.
    """
    variables = {}
    for number, line in enumerate(map(plain, text.split("\n")), 1):
        if not line or line.startswith(("#", ";")):
            continue
        found = _ASSIGNMENT.fullmatch(line)
        if found is None:
            raise ValueError(f"line {number} is not NAME=value")
        commented = not _CREDENTIAL.match(found[1]) and _COMMENTED.fullmatch(found[2])
        value = plain(commented[1] if commented else found[2])
        # MinIO removes matching outer quotes, whatever is between them.
        is_quoted = len(value) > 1 and value[0] == value[-1] and value[0] in "\"'"
        variables[found[1]] = value[1:-1] if is_quoted else value
    return variables


def is_default(name: str, value: str) -> bool:
    """Return whether a setting with this value changes nothing."""
    word = unquoted(value).lower()
    return ("on" if word in _ON else "off" if word in _OFF else word) in (
        "",
        *rule_for(name).defaults,
    )


class MinioVariables:
    """The `MINIO_*` variables of a process, which override MinIO's `stored` settings.

    All methods raise `StartupError` for invalid values.
    """

    def __init__(self, environ: Mapping[str, str], stored: Mapping[str, str] | None = None) -> None:
        self._used = {"MINIO_CONFIG_ENV_FILE", *(stored or ())}
        self._given = _relevant(environ)
        if name := self._given.get("MINIO_CONFIG_ENV_FILE"):
            try:
                in_file = parse_env_file(decode(Path(name).read_bytes()))
            except (OSError, ValueError) as error:
                cause = error.strerror if isinstance(error, OSError) else error
                raise StartupError(f"MINIO_CONFIG_ENV_FILE: cannot read {name}: {cause}") from error
            self._given = _relevant({**environ, **in_file})
        self._given = {**(stored or {}), **self._given}

    def __bool__(self) -> bool:
        return bool(self._given)

    def names(self) -> list[str]:
        return sorted(self._given)

    def text(self, *names: str) -> str:
        """Return the value of the first of these variables that is set, without surrounding quotes."""
        return unquoted(next(filter(None, [self._value(name) for name in names]), ""))

    def secret(self, name: str) -> str:
        """Return the value of a variable with any quotes, which can be part of a password."""
        return self._value(name)

    def words(self, name: str) -> list[str]:
        """Split a variable as a shell would."""
        try:
            return shlex.split(self.text(name))
        except ValueError as error:
            raise StartupError(f"{name}: {str(error).lower()}") from error

    def address(self) -> str:
        return self.text("MINIO_ADDRESS") or f":{self.text('MINIO_API_PORT_NUMBER') or 9000}"

    def region(self) -> str:
        return self.text("MINIO_SITE_REGION", "MINIO_REGION_NAME", "MINIO_REGION")

    def wants_https(self) -> bool:
        """Return whether the variable of Bitnami's image asks for TLS."""
        return self.text("MINIO_SCHEME").lower() == "https"

    def certs_dir(self) -> Path | None:
        """Return the certificate directory of Bitnami's image, if TLS is requested that way."""
        name = self.text("MINIO_CERTS_DIR")
        if not name and self.wants_https() and os.access(_BITNAMI_CERTS, os.F_OK):
            name = _BITNAMI_CERTS
        return Path(name) if name else None

    def wants_cluster(self) -> bool:
        """Return whether the variable of Bitnami's image asks for distributed mode."""
        return self.is_on("MINIO_DISTRIBUTED_MODE_ENABLED", default="off")

    def settings(self) -> dict[str, Any]:
        """Return the settings that the variables and MinIO's defaults stand for, by name."""
        port = self.text("MINIO_CONSOLE_PORT_NUMBER") or 9001
        console = self.text("MINIO_CONSOLE_ADDRESS") or f":{port}"
        optional = {
            "region": self.region(),
            "max_session_s": self._duration_s("MINIO_STS_DURATION"),
            "metrics_auth": _METRICS_AUTH.get(self.text("MINIO_PROMETHEUS_AUTH_TYPE").lower()),
            "public_url": self.text("MINIO_SERVER_URL"),
            "domains": _items(self.text("MINIO_DOMAIN").lower()),
            "buckets": _items(self.text("MINIO_DEFAULT_BUCKETS")),
        }
        return {
            "address": self.address(),
            "console_address": console if self.is_on("MINIO_BROWSER") else "",
            "default_cors_origins": _items(self.text("MINIO_API_CORS_ALLOW_ORIGIN") or "*"),
            "minio_dialect": True,
            "signature_v2": True,
            "ignore_canned_acls": True,
            "list_accessible_buckets": True,
            "allow_lock_without_checksum": True,
            "ignore_unknown_roles": True,
            "bucket_directories": True,
            **{name: value for name, value in optional.items() if value},
            **self.root_keys(),
            **self._kms(),
            **self._compression(),
        }

    def require_supported(self) -> None:
        """Stop the start if a variable asks for protection that objstore would not provide."""
        if causes := list(self._unsupported()):
            raise StartupError(*causes, next_step="unset these variables to run without them")

    def ignored(self) -> list[str]:
        """Return the variables that nothing has read so far."""
        return sorted(self._given.keys() - self._used)

    def in_effect(self) -> dict[str, Rule]:
        """Return the variables that change MinIO's behavior, with their rules."""
        return {
            name: rule_for(name)
            for name, value in sorted(self._given.items())
            if not (is_default(name, value) or self.is_disabled(name))
        }

    def _unsupported(self) -> Iterator[str]:
        self.is_on("MINIO_API_ROOT_ACCESS")  # Rejects other values.
        for name, rule in self.in_effect().items():
            if rule.effect is Effect.PROTECTING:
                value = "=off" if "on" in rule.defaults else ""
                yield f"{name}{value} is not supported: {rule.note}"
        if self.text("MINIO_PROMETHEUS_AUTH_TYPE").lower() not in _METRICS_AUTH:
            yield "MINIO_PROMETHEUS_AUTH_TYPE must be `jwt` or `public`"

    def is_disabled(self, name: str) -> bool:
        """Return whether `GROUP_ENABLE[_TARGET]=off` turns off the group of this variable."""
        switches = {
            other.partition("_ENABLE")[::2]: unquoted(value).lower()
            for other, value in self._given.items()
            if "_ENABLE" in other and not other.endswith("_ENABLE_HTTP2")
        }
        matching = [key for key in switches if name.startswith(key[0]) and name.endswith(key[1])]
        return bool(matching) and switches[max(matching, key=lambda key: len(key[1]))] in _OFF

    def root_keys(self) -> dict[str, Any]:
        for names in _KEY_PAIRS:
            user, password = map(self._value, names)
            if user and password:
                return {"root_access_key": user, "root_secret_key": Secret(password)}
            if user or password:
                given, missing = names if user else names[::-1]
                raise StartupError(
                    f"{given} is set, but {missing} is not",
                    next_step="set both, or neither to get random keys; there are no default keys",
                )
        return {}

    def _kms(self) -> dict[str, Any]:
        """MinIO's static key `NAME:KEY` encrypts the key ring, and its name becomes that of the default key."""
        settings: dict[str, Any] = {}
        if self.is_on("MINIO_KMS_AUTO_ENCRYPTION", default="off"):
            settings["auto_encryption"] = True
        if value := self.text("MINIO_KMS_SECRET_KEY"):
            name = value.rpartition(":")[0]
            try:
                parse_secret_keys(value)
            except ValueError as error:
                raise StartupError(f"MINIO_KMS_SECRET_KEY: {error}") from error
            if not is_key_name(name):
                raise StartupError(
                    f"MINIO_KMS_SECRET_KEY must be NAME:KEY, where NAME has {KEY_NAME_RULE}"
                )
            settings |= {"kms_secret_key": Secret(value), "kms_default_key": name}
        return settings

    def _compression(self) -> dict[str, Any]:
        """The lists of extensions and content types stay unread, because the content decides."""
        names = {
            "compression": "MINIO_COMPRESSION_ENABLE",
            "compress_encrypted": "MINIO_COMPRESSION_ALLOW_ENCRYPTION",
        }
        return {
            ours: "on" if self.is_on(name) else "off"
            for ours, name in names.items()
            if self.text(name)
        }

    def _duration_s(self, name: str) -> float:
        try:
            return parse_duration(self.text(name) or "0")
        except ValueError as error:
            raise StartupError(f"{name}: {self.text(name)!r} {error}") from error

    def is_on(self, name: str, default: str = "on") -> bool:
        word = self.text(name).lower() or default
        if word not in SWITCHES:
            raise StartupError(f"{name}: {word!r} is neither `on` nor `off`")
        return word in _ON

    def _value(self, name: str) -> str:
        """Return the value of a variable. Its `_FILE` form takes precedence, as in MinIO."""
        self._used |= {name, f"{name}_FILE"}
        if not (file := self._given.get(f"{name}_FILE")):
            return self._given.get(name, "")
        try:
            return first_line(str(_secret_file(file)))
        except ValueError as error:
            raise StartupError(f"{name}_FILE: {error}") from error


def _relevant(environ: Mapping[str, str]) -> dict[str, str]:
    """Return MinIO's variables, without empty ones, those that Kubernetes adds, and the defaults of MinIO's image."""
    given = {name: plain(value) for name, value in environ.items() if name.startswith("MINIO_")}
    return {
        name: value
        for name, value in given.items()
        if unquoted(value)
        and not is_service_link(name, value)
        and not _is_image_default(name, value)
    }


def _is_image_default(name: str, value: str) -> bool:
    is_default = name.endswith("_FILE") and value in _IMAGE_DEFAULTS
    return is_default and not os.access(_secret_file(value), os.F_OK)


def _secret_file(name: str) -> Path:
    path = Path(unquoted(name))
    return _SECRETS / path if os.access(_SECRETS / path, os.F_OK) else path


def _items(text: str) -> tuple[str, ...]:
    return tuple(filter(None, re.split(r"[,;\s]+", text)))
