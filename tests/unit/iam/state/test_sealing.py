"""Secrets at rest."""

from __future__ import annotations

import random
import subprocess
import sys

import pytest

from objstore.iam.state.sealing import Sealer
from objstore.model.errors import CorruptRecord


def sealer(key=b"k" * 32, seed=1):
    return Sealer(key, random.Random(seed).randbytes)


@pytest.mark.parametrize("secret", ["", "s", "x" * 40, "\u00fc" * 100])
def test_a_secret_comes_back_and_does_not_show(secret: str) -> None:
    """Whoever reads the control store's file must not be able to sign."""
    sealed = sealer().seal(secret, "AK")
    assert sealer(seed=2).open(sealed, "AK") == secret
    assert not secret or secret.encode() not in sealed


def test_equal_secrets_do_not_look_equal() -> None:
    """Nobody learns that two users share one."""
    one = sealer()
    assert one.seal("secret", "AK") != one.seal("secret", "AK")


@pytest.mark.parametrize("fault", ["key", "name", "first", "last", "short", "empty"])
def test_what_was_touched_is_refused(fault: str) -> None:
    """A secret that was put under another key's name would let its owner sign as somebody else."""
    sealed = sealer().seal("secret", "AK")
    name = "BK" if fault == "name" else "AK"
    opener = sealer(b"x" * 32) if fault == "key" else sealer()
    touched = {
        "first": bytes([sealed[0] ^ 1]) + sealed[1:],
        "last": sealed[:-1] + bytes([sealed[-1] ^ 1]),
        "short": sealed[:10],
        "empty": b"",
    }.get(fault, sealed)
    with pytest.raises(CorruptRecord):
        opener.open(touched, name)


def test_what_was_sealed_opens_in_later_versions() -> None:
    """After an update every user would have to get new keys."""
    sealed = (
        "f5b165224a58b791df6af1d83d5061e327547b7ed5dacf0189a9da295adab07c20ed22830ddf53384b87ca54"
    )
    assert sealer().open(bytes.fromhex(sealed), "AKIASAMPLE") == "secret of a user"


def test_ciphers_are_loaded_for_those_who_have_users() -> None:
    """Everybody's start would take a tenth of a second longer."""
    program = "import sys, objstore.server.node; sys.exit('cryptography' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == 0
