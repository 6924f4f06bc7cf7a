"""Settings sources: the command line, the environment and a TOML file, in that order of precedence.

All sources are read before an error is raised, so the operator sees all problems at once. An unknown name is an error, with the
closest name as a suggestion, because a silently ignored typo can put a store on the wrong disk. The variables that Kubernetes
sets for a Service named `objstore` are ignored.
"""

from __future__ import annotations

import difflib
import math
import re
import tomllib
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import fields, replace
from pathlib import Path
from typing import Any

import msgspec

from objstore.config.oidc import OidcSettings, provider_problems
from objstore.config.quantities import parse_duration, parse_size
from objstore.config.setting_table import Kind, SettingRow
from objstore.config.settings import Secret, Settings, UserSettings, build_settings, setting_rows
from objstore.config.text import decode, name_odd_character, plain, unquoted
from objstore.config.volumes import await_volumes, store_directories
from objstore.model.startup import StartupError
from objstore.operating_system.hung_directories import guarded, reachable
from objstore.runtime import timeouts

__all__ = ["first_line", "is_service_link", "load_settings", "with_volumes"]

CONFIG_ENV = "OBJSTORE_CONFIG"
"""Names the TOML file where `--config` does not."""

_SETUP_ENV = "OBJSTORE_SETUP_FILE"
_NEXT_STEP = "see `objstore-node serve --help`"
_TRUE = frozenset({"1", "true", "yes", "on"})
_FALSE = frozenset({"0", "false", "no", "off", ""})
_SERVICE_LINK = re.compile(
    r"\w+_(?:SERVICE_HOST|SERVICE_PORT(?:_\w+)?|PORT_\d+_(?:TCP|UDP|SCTP)(?:_\w+)?)",
    re.ASCII,
)
"""What Kubernetes puts into every container for each Service of its namespace."""
_SERVICE_URL = re.compile(r"(?:tcp|udp|sctp)://")
"""Begins the value of the last of those names, `OBJSTORE_PORT`."""
_TOML_LINE = re.compile(r"\(at line (\d+)")
_USER_KEYS = frozenset({"name", "access_key", "secret_key", "secret_key_file"})


def load_settings(
    *,
    flags: Mapping[str, Any],
    environ: Mapping[str, str],
    config_file: Path | None = None,
    only: Collection[str] = (),
    defaults: Mapping[str, Any] | None = None,
    is_server: bool = False,
) -> Settings:
    """Build the settings; flags are by name of setting and hold only what was given.

    With `only` no other settings of file and environment are looked at: whoever asks may not read everything that they name.
    `defaults` are parsed values that every source overrides.
    Raises `StartupError` with every fault found in any source.
    """
    faults: list[str] = []
    named = unquoted(plain(environ.get(CONFIG_ENV, "")))
    file = config_file or (Path(named).expanduser() if named else None)
    wanted = [row for row in setting_rows() if not only or row.name in only]
    document = {} if file is None else _read_file(file, faults)
    given = _read_environment(environ)
    by_name = {name: row for row in wanted for name in row.names}
    by_env = {name: row for row in wanted for name in row.envs}
    if only:
        document = {name: raw for name, raw in document.items() if name in by_name}
        given = {name: raw for name, raw in given.items() if name in by_env}
    values = dict(defaults or {})
    values.update(_read_named(document, by_name, f"{file}: ", faults))
    setup_file = flags.get("setup_file") or given.get(_SETUP_ENV) or values.get("setup_file")
    for name in _named_in(setup_file, given.keys() - by_env.keys()):
        del given[name]
    values.update(_read_named(given, by_env, "", faults))
    rows = {row.name: row for row in setting_rows()}
    for name, raw in flags.items():
        _put(values, rows[name], raw, (*rows[name].flags, "DIR")[0], faults)
    if faults:
        raise StartupError(*faults, next_step=_NEXT_STEP)
    settings = build_settings(values)
    if "dirs" in only:  # The caller passes them to `reach_directories`.
        return settings
    return with_volumes(settings, settings.storage.dirs, is_server=is_server)


def with_volumes(
    settings: Settings, volumes: Sequence[Path], *, is_server: bool = False
) -> Settings:
    """Return the settings with the data directories of these volumes. A starting server first finds those that hang."""
    catalog_dirs = settings.storage.catalog_dirs
    if is_server and not (settings.dev or settings.throwaway):
        if settings.storage.drive_sleep:
            timeouts.allow_spin_up()
        drives = [*volumes, *catalog_dirs]
        needed = 1 if settings.cluster.join or len(drives) == 2 else len(drives) // 2 + 1
        await_volumes(drives, needed=needed)
    imports_minio = settings.storage.import_minio and not settings.cluster.join
    dirs = store_directories(volumes, imports_minio=imports_minio)
    reachable(catalog_dirs)
    storage = replace(settings.storage, dirs=dirs, catalog_dirs=tuple(map(guarded, catalog_dirs)))
    return replace(settings, storage=storage)


def _items(raw: object) -> tuple[str, ...]:
    if isinstance(raw, str):
        return tuple(item for each in raw.split(",") if (item := plain(each)))
    if isinstance(raw, (list, tuple)) and all(isinstance(item, (str, Path)) for item in raw):
        return tuple(str(item) for item in raw)
    raise ValueError("is not a list of strings")


def _texts(raw: object) -> tuple[str, ...]:
    whole = unquoted(plain(raw)) if isinstance(raw, str) else raw
    return tuple(unquoted(plain(item)) for item in _items(whole))


def _text(raw: object) -> str:
    if isinstance(raw, (str, Path)):
        return unquoted(plain(str(raw)))
    raise ValueError("is not a string")


def _secret(raw: object) -> Secret:
    """Read a key that somebody typed; no message shows it."""
    if not isinstance(raw, str):
        raise ValueError("is not a string")  # noqa: TRY004 - all faults of a value are one kind here
    text = plain(raw)
    if unquoted(text) != text:
        msg = "is in quotes: remove them, or use the `_file` setting if they are part of the key"
        raise ValueError(msg)
    return Secret(text)


def _flag(raw: object) -> bool:
    if isinstance(raw, bool):
        return raw
    word = unquoted(plain(str(raw))).lower()
    if word not in _TRUE | _FALSE:
        raise ValueError("is neither true nor false")
    return word in _TRUE


def _count(raw: object) -> int:
    if isinstance(raw, int) and not isinstance(raw, bool):
        return raw
    text = _text(raw) if isinstance(raw, str) else ""
    if text.isascii() and text.isdigit():
        return int(text)
    raise ValueError("is not a whole number")


def _bytes(raw: object) -> int:
    return parse_size(_text(raw)) if isinstance(raw, str) else _count(raw)


def _seconds(raw: object) -> float:
    if isinstance(raw, str):
        return parse_duration(_text(raw))
    if isinstance(raw, (int, float)) and not isinstance(raw, bool) and math.isfinite(raw):
        return float(raw)
    raise ValueError("is not a number of seconds")


def _users(raw: object) -> tuple[UserSettings, ...]:
    if not isinstance(raw, list):
        msg = "is not a list of tables: write [[accounts]] above each"
        raise ValueError(msg)  # noqa: TRY004 - all faults of a value are one kind here
    return tuple(_user(entry, number) for number, entry in enumerate(raw, 1))


def _user(entry: object, number: int) -> UserSettings:
    where = f"entry {number}"
    if not isinstance(entry, dict) or not all(isinstance(item, str) for item in entry.values()):
        raise ValueError(f"{where} is not a table of strings")
    unknown = sorted(set(entry) - _USER_KEYS)
    if unknown:
        msg = f"{where} has the unknown name {unknown[0]}{_suggestion(unknown[0], _USER_KEYS)}"
        raise ValueError(msg)
    if not entry.get("name") or not entry.get("access_key"):
        raise ValueError(f"{where} needs `name` and `access_key`")
    if ("secret_key" in entry) == ("secret_key_file" in entry):
        raise ValueError(f"{where} needs either `secret_key` or `secret_key_file`")
    secret = entry.get("secret_key") or first_line(entry.get("secret_key_file", ""))
    return UserSettings(
        name=plain(entry["name"]),
        access_key=plain(entry["access_key"]),
        secret_key=Secret(plain(secret)),
    )


def _providers(raw: object) -> tuple[OidcSettings, ...]:
    known = [one.name for one in fields(OidcSettings)]
    tables = msgspec.convert(raw, list[dict[str, Any]])
    if unknown := [name for table in tables for name in table if name not in known]:
        raise ValueError(f"has the unknown name {unknown[0]}{_suggestion(unknown[0], known)}")
    providers = msgspec.convert(tables, tuple[OidcSettings, ...])
    if problems := "; ".join(provider_problems(providers)):
        raise ValueError(problems)
    return providers


_PARSERS: dict[Kind, Callable[[Any], Any]] = {
    Kind.PATH: lambda raw: Path(_text(raw)).expanduser() if _text(raw) else None,
    # As they stand: `check` knows which of them are there.
    Kind.PATHS: lambda raw: tuple(Path(item).expanduser() for item in _items(raw)),
    Kind.ADDRESS: _text,
    Kind.TEXT: _text,
    Kind.TEXTS: _texts,
    Kind.SECRET: _secret,
    Kind.FLAG: _flag,
    Kind.COUNT: _count,
    Kind.BYTES: _bytes,
    Kind.SECONDS: _seconds,
    Kind.CHOICE: _text,
    Kind.USERS: _users,
    Kind.PROVIDERS: _providers,
}


def _as_listed(value: str, choices: tuple[str, ...]) -> str:
    """Return the choice that is meant, in whatever letters it is written."""
    return next((choice for choice in choices if choice.lower() == value.lower()), value)


def _put(
    values: dict[str, Any], row: SettingRow, raw: object, source: str, faults: list[str]
) -> None:
    try:
        value = _PARSERS[row.kind](raw)
        values[row.name] = _as_listed(value, row.choices) if row.choices else value
    except ValueError as error:
        shown = "" if row.kind in {Kind.SECRET, Kind.USERS, Kind.PROVIDERS} else f" {raw!r}"
        faults.append(f"{source}:{shown} {error}")


def _read_file(file: Path, faults: list[str]) -> dict[str, Any]:
    text = ""
    try:
        text = decode(file.read_bytes())
        return tomllib.loads(text)
    except OSError as error:
        faults.append(f"cannot read the settings file {file}: {error.strerror}")
    except tomllib.TOMLDecodeError as error:
        place = _TOML_LINE.search(str(error))
        odd = name_odd_character(text, int(place[1])) if place else ""
        faults.append(f"{file} is not valid TOML: {error}{odd}")
    except ValueError as error:
        faults.append(f"{file}: {error}")
    return {}


def _read_environment(environ: Mapping[str, str]) -> dict[str, str]:
    return {
        name: text
        for name, text in environ.items()
        if name.startswith("OBJSTORE_")
        and name not in {CONFIG_ENV, "OBJSTORE_INSTALLATION"}  # The latter is for the test kit.
        and not is_service_link(name, text)
    }


def _named_in(setup_file: object, variables: Collection[str]) -> list[str]:
    """Return the variables from which a setup file takes its secrets. They may start with `OBJSTORE_`, but are no settings."""
    unknown = [name for name in variables if not name.endswith("_FILE")]
    if not (setup_file and unknown):
        return []
    try:
        path = Path(unquoted(plain(str(setup_file)))).expanduser()
        text = decode(path.read_bytes()) if path.is_file() else ""
    except (OSError, ValueError, RuntimeError):  # The reader of the setup file reports it.
        return []
    return [name for name in unknown if f'"{name}"' in text or f"'{name}'" in text]


def is_service_link(name: str, text: str) -> bool:
    """Return whether Kubernetes set this variable for a Service."""
    if name.endswith("_PORT") and _SERVICE_URL.match(text):
        return True
    return _SERVICE_LINK.fullmatch(name) is not None


def _read_named(
    given: Mapping[str, Any], rows: Mapping[str, SettingRow], where: str, faults: list[str]
) -> dict[str, Any]:
    """Read one source whose names are the keys of `rows`; `<name>_file` reads the value from a file."""
    values: dict[str, Any] = {}
    for name, raw in given.items():
        row = rows.get(name)
        if row is not None:
            if row.renamed and row.name in values:
                faults.append(f"{where}{name} is also set under its other name: remove one")
            _put(values, row, raw, where + name, faults)
            continue
        from_file = rows.get(name[: -len("_file")]) if name.lower().endswith("_file") else None
        if from_file is None or not from_file.takes_file:
            faults.append(f"{where}{name} is not a setting{_suggestion(name, _known_names(rows))}")
        elif name[: -len("_file")] in given:
            faults.append(f"{where}{name} and {name[: -len('_file')]} are both set: remove one")
        else:
            _put_from_file(values, from_file, str(raw), where + name, faults)
    return values


def _put_from_file(
    values: dict[str, Any], row: SettingRow, file: str, source: str, faults: list[str]
) -> None:
    try:
        line = first_line(file)
        values[row.name] = Secret(line) if row.kind is Kind.SECRET else line
    except ValueError as error:
        faults.append(f"{source}: {error}")


def first_line(file: str) -> str:
    """Return the first line of a file with a secret. Raises `ValueError`."""
    path = Path(unquoted(plain(file))).expanduser()
    try:
        text = decode(path.read_bytes())
    except OSError as error:
        raise ValueError(f"cannot read {path}: {error.strerror}") from error
    except ValueError as error:
        raise ValueError(f"{path}: {error}") from error
    line = plain(text.split("\n", 1)[0])
    if not line:
        raise ValueError(f"the first line of {file} is empty")
    return line


def _known_names(rows: Mapping[str, SettingRow]) -> list[str]:
    files = [
        name + ("_FILE" if name.isupper() else "_file")
        for name, row in rows.items()
        if row.takes_file
    ]
    return [*rows, *files]


def _suggestion(name: str, known: Collection[str]) -> str:
    """Name every setting that only adds a prefix, because spelling cannot tell which is meant. Otherwise name the closest."""
    near = [one for one in known if one.endswith(f"_{name.removeprefix('OBJSTORE_')}")]
    near = near or difflib.get_close_matches(name, known, n=1)
    return f" (did you mean {' or '.join(near)}?)" if near else ""
