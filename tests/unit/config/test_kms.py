"""The secret key file, and the validation of the KMS settings."""

from __future__ import annotations

import base64
from pathlib import Path

import pytest

from objstore.config.kms import kms_problems, read_secret_keys
from objstore.config.settings import KmsSettings, Secret, Settings
from objstore.config.sources import load_settings

KEY, OLD = b"\xfb\xff" * 16, bytes(32)
TEXT = base64.b64encode(KEY).decode()
VAULT = {"vault_address": "https://vault.test:8200", "vault_token": Secret("token")}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-32"])
@pytest.mark.parametrize(
    "line",
    [TEXT, f"my-key:{TEXT}", f' "{TEXT}" ', KEY.hex(), base64.urlsafe_b64encode(KEY)[:-1].decode()],
)
def test_key_files_work_as_editors_save_them(tmp_path, encoding, line):
    file = tmp_path / "key"
    file.write_bytes(f"# current\r\n{line}\r\n\r\n{OLD.hex()}".encode(encoding))
    settings = load_settings(flags={}, environ={"OBJSTORE_KMS_SECRET_KEY_FILE": str(file)})
    assert read_secret_keys(settings.kms) == [KEY, OLD]


@pytest.mark.parametrize(
    "content", [b"", b"# none", TEXT[:-4].encode(), KEY, b"a" * 100_000], ids=len
)
def test_a_bad_key_file_is_named_without_its_content(tmp_path, content):
    file = tmp_path / "key"
    file.write_bytes(content)
    (problem,) = kms_problems(Settings(kms=KmsSettings(kms_secret_key_file=file)))
    assert problem.startswith(f"kms_secret_key_file: {file}: ")
    assert TEXT[:20] not in problem


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ({"kms_default_key": ""}, "kms_default_key"),
        ({"kms_keys": ("a/b",)}, "kms_keys"),
        ({"kms_secret_key": Secret("short")}, "kms_secret_key: line 1"),
        ({"kms_secret_key": Secret(TEXT), "kms_secret_key_file": Path("none")}, "both set"),
        ({"vault_token": Secret("token")}, "vault_address"),
        ({"vault_address": "https://vault.test"}, "exactly one"),
        (VAULT | {"vault_address": "vault.test:8200"}, "vault_address"),
        (VAULT | {"vault_address": "http://user:pw@vault.test"}, "vault_address"),
        (VAULT | {"vault_address": "http://vault.test:port"}, "vault_address"),
        (VAULT | {"vault_mount": "transit/../sys"}, "vault_mount"),
        (VAULT | {"vault_namespace": "a\r\nb"}, "vault_namespace"),
        (VAULT | {"vault_token": Secret("a b")}, "vault_token"),
        (VAULT | {"vault_secret_id": Secret("id")}, "set together"),
        (VAULT | {"vault_ca_file": Path(__file__)}, "vault_ca_file"),
        (VAULT | {"vault_token": Secret(""), "vault_token_file": Path("none")}, "cannot read"),
    ],
)
def test_bad_settings_are_named(values, expected):
    assert list(kms_problems(Settings(kms=KmsSettings(**VAULT)))) == []
    assert expected in next(kms_problems(Settings(kms=KmsSettings(**values))))
