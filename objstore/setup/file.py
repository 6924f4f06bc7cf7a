"""Reading of a setup file in TOML or JSON, with the documents and secrets that it refers to."""

from __future__ import annotations

import base64
import hashlib
import json
import os
import re
import tomllib
import zlib
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from difflib import get_close_matches
from functools import cache, partial
from pathlib import Path
from types import NoneType
from typing import Any, Final, Literal, get_args, get_origin

import msgspec

from objstore.config.sources import first_line
from objstore.config.text import decode, name_odd_character, plain, unquoted
from objstore.s3.authorization.public_policies import ACCESS_LEVELS, public_policy
from objstore.s3.configurations.aws_json import unique_members
from objstore.setup.problems import Problems, SetupError
from objstore.setup.schema import BucketPolicy, Document, SecretSource, SetupFile

__all__ = [
    "Setup",
    "SetupError",
    "SetupForTests",
    "decode_setup",
    "load_setup",
    "made_up_secret",
    "parse_setup",
]

_BYTES_MAX: Final = 16 * 1024 * 1024
_VARIABLE: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_SECRET_FORMS: Final = (
    'write either { env = "VARIABLE" } or { file = "PATH" }, not the secret itself'  # noqa: S105 - a message
)


@dataclass(frozen=True)
class Setup:
    """A file whose documents are all tables, and the secrets of its access keys."""

    file: SetupFile
    secrets: dict[str, str] = field(repr=False)

    def credentials(self) -> dict[str, tuple[str, str]]:
        """Return the access key and the secret key of each user and service account that has a secret."""
        found: dict[str, tuple[str, str]] = {}
        for _, name, key in self.file.key_pairs():
            if key.access_key in self.secrets:
                found.setdefault(name, (key.access_key, self.secrets[key.access_key]))
        return found

    def key_pairs(self) -> list[tuple[str, str]]:
        return list(self.secrets.items())

    def encode(self) -> str:
        """Return the form for the admin API, with the secrets. Compression fits thousands of users into one request."""
        return base64.b64encode(zlib.compress(msgspec.json.encode(self))).decode()


class SetupForTests(Setup):
    """The setup of a test server, which may lack whatever the file expects from its store (`adaptation_for_tests`)."""


def made_up_secret(access_key: str) -> str:
    return f"test-{hashlib.sha256(access_key.encode()).hexdigest()[:20]}"


class _AbsentSecret(ValueError):
    """The variable or the file of a secret is missing or empty."""


def decode_setup(text: str) -> Setup:
    try:
        data = zlib.decompressobj().decompress(base64.b64decode(text), _BYTES_MAX)
        return msgspec.json.decode(data, type=Setup)
    except (ValueError, zlib.error, msgspec.DecodeError, RecursionError) as error:
        raise SetupError(f"the server's release cannot read the setup: {error}") from None


def load_setup(
    path: Path | str,
    read_secret: Callable[[SecretSource], str] | None = None,
    *,
    before_read: Callable[[Path], None] = lambda _: None,
    needs_secrets: bool = True,
) -> Setup:
    """Raises `SetupError`. `read_secret` replaces the reading of variables and secret files. `before_read` gets each file.

    Without `needs_secrets`, an absent secret is no error, and the result lacks it.
    """
    problems, secrets = Problems(), {}
    tolerated = () if needs_secrets else (_AbsentSecret,)

    def located(name: str) -> Path:
        before_read(found := Path(path).parent / name)
        return found

    read_secret = read_secret or partial(_read_secret, located)
    with problems.at(str(path)):
        file = parse_setup(_read(located(Path(path).name)), lambda name: _read(located(name)))
        for section, name, key in file.key_pairs():
            with problems.at(f"{section}.{name}.secret_key"), suppress(*tolerated):
                if key.secret_key:
                    secrets[key.access_key] = _printable(read_secret(_one_form(key.secret_key)))
    problems.require_none()
    return Setup(file, secrets)


def parse_setup(text: str, read: Callable[[str], str]) -> SetupFile:
    """Raises `ValueError` for the file as a whole, and `SetupError` for its parts. `read` returns the text of a named file."""
    syntax = _parse(text, is_json=plain(text).startswith(("{", "/")))
    reader = _Reader(read)
    file: SetupFile = reader.convert(syntax, SetupFile, "")
    reader.problems.require_none()
    if file == SetupFile(schema=file.schema, serial=file.serial):
        raise ValueError("the file declares nothing")
    msgspec.json.encode(file)  # Raises for an escape that is half of a surrogate pair.
    return file


class _Reader:
    """Walks a file along its types. msgspec alone would stop at the first error, and would not name the bucket or user."""

    def __init__(self, read: Callable[[str], str]) -> None:
        self._read = read
        self.problems = Problems()

    def convert(self, value: Any, kind: Any, place: str) -> Any:
        """Return the value as its type, or None after recording a problem."""
        if NoneType in get_args(kind):  # An omitted value is None, but the file cannot say null.
            kind = get_args(kind)[0]
        with self.problems.at(place or "the top level"):
            if kind == Document:
                return self._document(value)
            if kind == BucketPolicy:
                return self._bucket_policy(value, place)
            if kind == list[Document]:
                return [self._document(one) for one in _checked(value, list)]
            if kind is SecretSource and not isinstance(value, dict):
                raise ValueError(_SECRET_FORMS)
            if hasattr(kind, "__struct_fields__"):
                return self._table(_checked(value, dict), kind, place and f"{place}.")
            if get_origin(kind) is dict:
                items, inner = _checked(value, dict).items(), get_args(kind)[1]
                return {name: self.convert(one, inner, f"{place}.{name}") for name, one in items}
            return _checked(value, kind)

    def _table(self, table: dict[str, Any], kind: Any, prefix: str) -> Any:
        fields, values = _fields(kind), {}
        for name, value in table.items():
            with self.problems.at(prefix + name):
                if name not in fields:
                    choices = get_close_matches(name, fields, 1) or fields
                    hint = "; put a name with periods in quotes" * isinstance(value, dict)
                    raise ValueError(f"unknown name; use {', '.join(choices)}{hint}")
                values[fields[name].name] = self.convert(value, fields[name].type, prefix + name)
        if missing := [name for name, one in fields.items() if one.required and name not in table]:
            raise ValueError(f"it needs {' and '.join(missing)}")
        return kind(**values)

    def _bucket_policy(self, value: Any, place: str) -> Any:
        """An access level stands for the policy that `mc anonymous set` writes."""
        if not isinstance(value, str) or not value.isalpha():
            return self._document(value)
        if value not in ACCESS_LEVELS:
            raise ValueError('expected "download", "upload", "public", "private" or AWS\'s JSON')
        bucket = place.removeprefix("buckets.").removesuffix(".policy")
        return json.loads(public_policy(bucket, value) or "{}")

    def _document(self, value: Any) -> Any:
        subject = "the string"
        if isinstance(value, dict) and value.keys() == {"file"}:
            subject = f"the file {value['file']}"
            value = self._read(_checked(value["file"], str))
        if isinstance(value, str):
            if not plain(value).startswith("{"):
                raise ValueError(_not_an_object(subject, plain(value)))
            value = _parse(value, is_json=True)
        return msgspec.to_builtins(_checked(value, dict))  # TOML's dates become text.


def _not_an_object(subject: str, text: str) -> str:
    if not text:
        return f"{subject} is empty"
    if text.startswith("["):
        return f'{subject} is a JSON list. AWS\'s JSON is an object, such as {{"Rules": [...]}} or {{"Statement": [...]}}'
    if text.startswith(("#", "//", "/*")):
        return f"{subject} starts with a comment, which JSON does not allow"
    return f'{subject} is not a JSON object. Write AWS\'s JSON as a table, a string or {{ file = "PATH" }}'


@cache
def _fields(kind: Any) -> dict[str, msgspec.structs.FieldInfo]:
    return {one.encode_name: one for one in msgspec.structs.fields(kind)}


def _checked(value: Any, kind: Any) -> Any:
    if get_origin(kind) is Literal and value not in get_args(kind):
        raise ValueError(f"expected {' or '.join(map(json.dumps, get_args(kind)))}")
    try:
        return msgspec.convert(value, kind)
    except msgspec.ValidationError as error:
        raise ValueError(str(error).replace("`object`", "a table").replace("`", "")) from None


def _parse(text: str, *, is_json: bool) -> Any:
    try:
        return (
            json.loads(text, object_pairs_hook=unique_members) if is_json else tomllib.loads(text)
        )
    except (json.JSONDecodeError, tomllib.TOMLDecodeError) as error:
        line = re.search(r"line (\d+)", str(error))
        hint = name_odd_character(text, int(line[1])) if line else ""
        raise ValueError(f"invalid {'JSON' if is_json else 'TOML'}: {error}{hint}") from None


def _read(path: Path) -> str:
    try:
        with path.open("rb") as file:
            data = file.read(_BYTES_MAX + 1)
    except OSError as error:
        raise ValueError(f"cannot read {path}: {error.strerror}") from None
    if len(data) > _BYTES_MAX:
        raise ValueError(f"{path} is larger than 16 MiB")
    return decode(data)


def _one_form(source: SecretSource) -> SecretSource:
    if source.env if source.file else not _VARIABLE.fullmatch(source.env):
        raise ValueError(_SECRET_FORMS)
    return source


def _read_secret(located: Callable[[str], Path], source: SecretSource) -> str:
    if source.file:
        try:
            return first_line(str(located(os.path.expanduser(source.file))))  # noqa: PTH111 - it does not raise
        except ValueError as error:
            raise _AbsentSecret(str(error)) from None
    if not (secret := plain(os.environ.get(source.env, ""))):
        raise _AbsentSecret(
            f"the variable {source.env} is not set, or is empty; to keep an existing secret, remove secret_key"
        )
    if secret != unquoted(secret):
        raise ValueError(
            f"the value of {source.env} is in quotes: remove them, or use a file if they are part of the secret"
        )
    return secret


def _printable(secret: str) -> str:
    if not secret.isprintable():
        raise ValueError("the secret has a control character, or is not UTF-8")
    return secret
