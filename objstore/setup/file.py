"""Reading of a setup file in TOML or JSON, with the documents and secrets that it refers to.

A *document* is a piece of AWS's JSON, such as a policy. A file gives it as a table, as a string, or as `{ file = "PATH" }`.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import re
import tomllib
import zlib
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from difflib import get_close_matches
from functools import cache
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
    "compact_json",
    "decode_setup",
    "load_setup",
    "made_up_secret",
    "parse_setup",
]

_FILE_BYTES_MAX: Final = 16 * 1024 * 1024
"""The largest file, and the largest setup after decompression. It bounds the memory that a wrong path or request can take."""
_VARIABLE_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_SECRET_FORMS: Final = (
    'write either { env = "VARIABLE" } or { file = "PATH" }, not the secret itself'  # noqa: S105 - a message
)


@dataclass(frozen=True)
class Setup:
    """A parsed setup file, and the secrets of its access keys."""

    file: SetupFile
    """The declarations. Each document in them is a table, however the file gave it."""
    secrets: dict[str, str] = field(repr=False)
    """The secret keys by access key. A key that is declared without `secret_key` has no entry."""

    def credentials(self) -> dict[str, tuple[str, str]]:
        """Return the first access key that has a secret, and that secret, by the name of each user and service account."""
        credentials: dict[str, tuple[str, str]] = {}
        for _, holder_name, key in self.file.key_pairs():
            if key.access_key in self.secrets and holder_name not in credentials:
                credentials[holder_name] = (key.access_key, self.secrets[key.access_key])
        return credentials

    def key_pairs(self) -> list[tuple[str, str]]:
        """Return the access key and the secret key of each declared key that has a secret."""
        return list(self.secrets.items())

    def encode(self) -> str:
        """Return the setup with its secrets as the admin API takes it. Compression fits thousands of users into one request."""
        compressed = zlib.compress(msgspec.json.encode(self))
        return base64.b64encode(compressed).decode()


class SetupForTests(Setup):
    """The setup of a test server, which may lack whatever the file expects from its store (`adaptation_for_tests.py`)."""


def decode_setup(text: str) -> Setup:
    """Return the setup from which `Setup.encode` has made this text. Raises `SetupError` if it cannot be decoded."""
    try:
        compressed = base64.b64decode(text)
        data = zlib.decompressobj().decompress(compressed, _FILE_BYTES_MAX)
        return msgspec.json.decode(data, type=Setup)
    except (ValueError, zlib.error, msgspec.DecodeError, RecursionError) as error:
        raise SetupError(f"the server's release cannot read the setup: {error}") from None


def made_up_secret(access_key: str) -> str:
    """Return a secret for test servers. It depends only on the access key, so that every process derives the same one."""
    digest = hashlib.sha256(access_key.encode()).hexdigest()
    return f"test-{digest[:20]}"


def compact_json(document: object) -> str:
    """Return a document as JSON without optional whitespace, and with characters outside ASCII unescaped."""
    return json.dumps(document, separators=(",", ":"), ensure_ascii=False)


# --- files and secrets


class _AbsentSecret(ValueError):
    """The variable or the file of a secret is missing or empty."""


def load_setup(
    path: Path | str,
    read_secret: Callable[[SecretSource], str] | None = None,
    *,
    before_read: Callable[[Path], None] | None = None,
    needs_secrets: bool = True,
) -> Setup:
    """Read a setup file, with the documents and secrets that it refers to. Raises `SetupError` with all problems.

    The optional `read_secret` replaces the reading of variables and secret files. The optional `before_read` is called with the
    path of each file before it is read. Without `needs_secrets`, an absent secret is no error, and the result lacks it.
    """
    folder = _SetupFolder(Path(path).parent, before_read)
    read_secret = read_secret or folder.read_secret
    problems = Problems()
    secrets = {}
    with problems.at(str(path)):
        file = parse_setup(folder.read_text(Path(path).name), folder.read_text)
        for section, holder_name, key in file.key_pairs():
            if key.secret_key is None:
                continue
            with problems.at(f"{section}.{holder_name}.secret_key"):
                try:
                    secrets[key.access_key] = _load_secret(key.secret_key, read_secret)
                except _AbsentSecret:
                    if needs_secrets:
                        raise
    problems.raise_if_any()
    return Setup(file, secrets)


def _load_secret(source: SecretSource, read_secret: Callable[[SecretSource], str]) -> str:
    """Return the secret that `source` names. Raises `ValueError` if the source is malformed or the secret is not printable."""
    if source.file and source.env:
        raise ValueError(_SECRET_FORMS)
    # An invalid variable name may be the secret itself, so it must not reach a message.
    if not source.file and not _VARIABLE_NAME.fullmatch(source.env):
        raise ValueError(_SECRET_FORMS)
    secret = read_secret(source)
    if not secret.isprintable():
        raise ValueError("the secret has a control character, or is not UTF-8")
    return secret


class _SetupFolder:
    """Reads a setup file and the files that it names, whose paths are relative to its folder."""

    def __init__(self, folder: Path, before_read: Callable[[Path], None] | None) -> None:
        self._folder = folder
        self._before_read = before_read

    def read_text(self, name: str) -> str:
        """Return the text of a file. Raises `ValueError` if it cannot be read or is too large."""
        path = self._path_to_read(name)
        try:
            with path.open("rb") as file:
                data = file.read(_FILE_BYTES_MAX + 1)
        except OSError as error:
            raise ValueError(f"cannot read {path}: {error.strerror}") from None
        if len(data) > _FILE_BYTES_MAX:
            raise ValueError(f"{path} is larger than 16 MiB")
        return decode(data)

    def read_secret(self, source: SecretSource) -> str:
        """Return the first line of a secret's file, or the value of its variable. Raises `_AbsentSecret` if there is none."""
        if not source.file:
            return _read_secret_variable(source.env)
        try:
            name = os.path.expanduser(source.file)  # noqa: PTH111 - it does not raise
            return first_line(str(self._path_to_read(name)))
        except ValueError as error:
            raise _AbsentSecret(str(error)) from None

    def _path_to_read(self, name: str) -> Path:
        """Return the path of a file that is about to be read, and report it to the optional `before_read` callback."""
        path = self._folder / name
        if self._before_read is not None:
            self._before_read(path)
        return path


def _read_secret_variable(variable: str) -> str:
    """Return the secret in an environment variable. Raises `_AbsentSecret` if it is empty, and `ValueError` if it is quoted."""
    secret = plain(os.environ.get(variable, ""))
    if not secret:
        raise _AbsentSecret(
            f"the variable {variable} is not set, or is empty; to keep an existing secret, remove secret_key"
        )
    if secret != unquoted(secret):
        raise ValueError(
            f"the value of {variable} is in quotes: remove them, or use a file if they are part of the secret"
        )
    return secret


# --- parsing


def parse_setup(text: str, read: Callable[[str], str]) -> SetupFile:
    """Parse the text of a setup file, in TOML or JSON. `read` returns the text of a file that holds a document.

    Raises `ValueError` for a problem of the file as a whole, and `SetupError` with all problems of its parts.
    """
    # TOML never starts with these characters. A slash starts a comment that was meant for JSON.
    is_json = plain(text).startswith(("{", "/"))
    tree = _parse_syntax(text, is_json=is_json)
    converter = _SchemaConverter(read)
    file: SetupFile = converter.convert(tree, SetupFile, place="")
    converter.problems.raise_if_any()
    if file == SetupFile(schema=file.schema, serial=file.serial):
        raise ValueError("the file declares nothing")
    msgspec.json.encode(file)  # Raises for an escape that is half of a surrogate pair.
    return file


def _parse_syntax(text: str, *, is_json: bool) -> Any:
    """Parse JSON or TOML into dicts and lists. A syntax error raises `ValueError`, which names any odd character in its line."""
    try:
        if is_json:
            return json.loads(text, object_pairs_hook=unique_members)
        return tomllib.loads(text)
    except (json.JSONDecodeError, tomllib.TOMLDecodeError) as error:
        language = "JSON" if is_json else "TOML"
        line_number = re.search(r"line (\d+)", str(error))
        hint = name_odd_character(text, int(line_number[1])) if line_number else ""
        raise ValueError(f"invalid {language}: {error}{hint}") from None


class _SchemaConverter:
    """Converts parsed TOML or JSON into the structs of `schema.py`, and collects all problems with their places.

    msgspec alone would stop at the first error, and would not name the bucket or user that has it.
    """

    def __init__(self, read: Callable[[str], str]) -> None:
        self._read = read
        self.problems = Problems()

    def convert(self, value: Any, expected_type: Any, place: str) -> Any:
        """Return the value as the expected type. If that fails, record a problem at `place` and return None."""
        if NoneType in get_args(expected_type):
            # `T | None` means that the member is optional. A value that is present must be a T, and cannot be null.
            expected_type = get_args(expected_type)[0]
        # If the block raises an error, `at` records it, and the function returns None.
        with self.problems.at(place or "the top level"):
            return self._convert_or_raise(value, expected_type, place)

    def _convert_or_raise(self, value: Any, expected_type: Any, place: str) -> Any:
        """Return the value as the expected type, or raise `ValueError`. The members of a table record their own problems."""
        if expected_type == Document:  # A piece of AWS's JSON, such as a policy.
            return self._convert_document(value)
        if expected_type == BucketPolicy:
            return self._convert_bucket_policy(value, place)
        if expected_type == list[Document]:
            return [self._convert_document(item) for item in _require_type(value, list)]
        if expected_type is SecretSource and not isinstance(value, dict):
            raise ValueError(_SECRET_FORMS)
        if hasattr(expected_type, "__struct_fields__"):
            return self._convert_struct(_require_type(value, dict), expected_type, place)
        if get_origin(expected_type) is dict:
            _, member_type = get_args(expected_type)
            members = {}
            for name, member in _require_type(value, dict).items():
                members[name] = self.convert(member, member_type, f"{place}.{name}")
            return members
        return _require_type(value, expected_type)

    def _convert_struct(self, table: dict[str, Any], struct_type: Any, place: str) -> Any:
        """Return a table as a struct. An unknown or invalid member becomes a problem, and a missing one raises `ValueError`."""
        fields = _fields_by_name(struct_type)
        values = {}
        for name, value in table.items():
            member_place = f"{place}.{name}" if place else name
            with self.problems.at(member_place):
                if name not in fields:
                    raise ValueError(_describe_unknown_name(name, value, fields))
                values[fields[name].name] = self.convert(value, fields[name].type, member_place)
        missing = [name for name, info in fields.items() if info.required and name not in table]
        if missing:
            raise ValueError(f"it needs {' and '.join(missing)}")
        return struct_type(**values)

    def _convert_bucket_policy(self, value: Any, place: str) -> Any:
        """Return a bucket's policy as a table. An access level such as "download" becomes the policy of `mc anonymous set`."""
        is_single_word = isinstance(value, str) and value.isalpha()
        if not is_single_word:
            return self._convert_document(value)
        if value not in ACCESS_LEVELS:
            raise ValueError('expected "download", "upload", "public", "private" or AWS\'s JSON')
        bucket_name = place.removeprefix("buckets.").removesuffix(".policy")
        # The level "private" has no policy.
        return json.loads(public_policy(bucket_name, value) or "{}")

    def _convert_document(self, value: Any) -> Any:
        """Return AWS's JSON as a table, whether the file gives it as a table, as a string or as `{ file = "PATH" }`."""
        subject = "the string"
        if isinstance(value, dict) and value.keys() == {"file"}:
            subject = f"the file {value['file']}"
            value = self._read(_require_type(value["file"], str))
        if isinstance(value, str):
            if not plain(value).startswith("{"):
                raise ValueError(_describe_non_object(subject, plain(value)))
            value = _parse_syntax(value, is_json=True)
        return msgspec.to_builtins(_require_type(value, dict))  # TOML's dates become text.


@cache
def _fields_by_name(struct_type: Any) -> dict[str, msgspec.structs.FieldInfo]:
    """Return the fields of a struct by the name that they have in a file."""
    return {info.encode_name: info for info in msgspec.structs.fields(struct_type)}


def _require_type(value: Any, expected_type: Any) -> Any:
    """Return the value as the expected type, with msgspec's checks. Raises `ValueError` in words for the author of a file."""
    if get_origin(expected_type) is Literal and value not in get_args(expected_type):
        choices = [json.dumps(choice) for choice in get_args(expected_type)]
        raise ValueError(f"expected {' or '.join(choices)}")
    try:
        return msgspec.convert(value, expected_type)
    except msgspec.ValidationError as error:
        message = str(error).replace("`object`", "a table").replace("`", "")
        raise ValueError(message) from None


def _describe_unknown_name(name: str, value: Any, valid_names: Iterable[str]) -> str:
    """Return the message for an unknown member of a table. It suggests the most similar valid name, or else lists them all."""
    suggestions = get_close_matches(name, valid_names, n=1) or valid_names
    message = f"unknown name; use {', '.join(suggestions)}"
    if isinstance(value, dict):
        # TOML reads `[users.amy.smith]` as the table `smith` inside the user `amy`.
        message += "; put a name with periods in quotes"
    return message


def _describe_non_object(subject: str, text: str) -> str:
    """Return the message for a document whose text does not start as a JSON object does. `subject` says where the text is."""
    if not text:
        return f"{subject} is empty"
    if text.startswith("["):
        return f'{subject} is a JSON list. AWS\'s JSON is an object, such as {{"Rules": [...]}} or {{"Statement": [...]}}'
    if text.startswith(("#", "//", "/*")):
        return f"{subject} starts with a comment, which JSON does not allow"
    return f'{subject} is not a JSON object. Write AWS\'s JSON as a table, a string or {{ file = "PATH" }}'
