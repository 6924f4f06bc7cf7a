"""Every file with a secret loads the same, whichever editor or shell has saved it."""

from __future__ import annotations

import asyncio
import codecs

import pytest

from objstore.cluster.peers.secret import new_secret
from objstore.config.cluster_secret import read_secret_file
from objstore.config.root_keys import ROOT_KEYS_FILE, stored_root_keys
from objstore.config.settings import AccessSettings
from objstore.config.sources import load_settings
from objstore.model.startup import StartupError
from objstore.server.gateway.issuer_secrets import secret_for

ENCODINGS = {
    "utf-8": b"",
    "utf-8 with BOM": codecs.BOM_UTF8,
    "utf-16-le with BOM": codecs.BOM_UTF16_LE,
    "utf-16-be with BOM": codecs.BOM_UTF16_BE,
}


@pytest.fixture(params=ENCODINGS)
def save(request, tmp_path):
    """Return a function that saves a text with CRLF line ends in one of the encodings."""

    def write(text, name="secret"):
        body = text.replace("\n", "\r\n").encode(request.param.split()[0])
        (tmp_path / name).write_bytes(ENCODINGS[request.param] + body)
        return tmp_path / name

    return write


def test_root_keys(save):
    """Operators of earlier releases edited this file to replace the keys."""
    file = save('access_key = "root"\nsecret_key = "the secret"\n', ROOT_KEYS_FILE)
    (keys,) = stored_root_keys(AccessSettings(), [file.parent])
    assert (keys.access_key, keys.secret_key.reveal()) == ("root", "the secret")


def test_an_empty_root_secret_is_refused(tmp_path):
    """A template that was not filled in would let anyone sign as root."""
    (tmp_path / ROOT_KEYS_FILE).write_text('access_key = "root"\nsecret_key = ""\n')
    with pytest.raises(StartupError, match="secret_key is missing or empty"):
        stored_root_keys(AccessSettings(), [tmp_path])


def test_settings_given_as_files(save):
    """PowerShell's `>` writes UTF-16."""
    environ = {"OBJSTORE_ROOT_SECRET_KEY_FILE": str(save("the secret\n"))}
    settings = load_settings(flags={}, environ=environ, config_file=None)
    assert settings.access.root_secret_key.reveal() == "the secret"


def test_cluster_secret(save):
    """The file is copied between machines by whatever means are at hand."""
    secret = new_secret(bytes(32))
    assert read_secret_file(save(f"{secret.text}\n")) == (secret,)


def test_issuer_secrets(save):
    """A BOM before the first URL would silently send no secret to that issuer."""
    file = save("https://a.example one\nhttps://b.example\ttwo\n")
    found = [asyncio.run(secret_for(file, f"https://{name}.example")) for name in "ab"]
    assert found == ["one", "two"]


def test_an_undecodable_issuer_file_is_named(tmp_path):
    """The sign-in fails, and the log has to say which file to fix."""
    (tmp_path / "secrets").write_bytes(b"https://a.example \xe4\n")
    with pytest.raises(OSError, match="secrets: line 1 is not in UTF-8"):
        asyncio.run(secret_for(tmp_path / "secrets", "https://a.example"))
