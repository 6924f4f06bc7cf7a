"""The text format of the cluster secret."""

from __future__ import annotations

import pytest

from objstore.cluster.peers.secret import ClusterSecret, new_secret, read_secrets

OF_TODAY = (
    "objstore-cluster-000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f630dcd29"
)
VALUE = bytes(range(32))
OTHER = new_secret(bytes(32)).text


def test_secret_file_format_is_stable() -> None:
    assert read_secrets(f"{OF_TODAY}\n") == (ClusterSecret(VALUE),)
    assert new_secret(VALUE).text == OF_TODAY


@pytest.mark.parametrize(
    "text",
    [
        OF_TODAY.upper(),
        f"\r\n  {OF_TODAY} \t\r\n\r\n",
        f"# of the cluster in the cellar\n{OF_TODAY}",
        f"{OF_TODAY}\n{OF_TODAY}\n",
    ],
)
def test_whitespace_and_comments_in_a_secret_file_are_ignored(text) -> None:
    assert read_secrets(text) == (ClusterSecret(VALUE),)


def test_secret_file_can_hold_two_secrets_during_a_rotation() -> None:
    assert [secret.value for secret in read_secrets(f"{OF_TODAY}\n{OTHER}\n")] == [VALUE, bytes(32)]


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("", "contains no cluster secret"),
        ("# nothing\n\n", "contains no cluster secret"),
        (f"\n{OF_TODAY[:-9]}", "line 2 has 63 of the 72 digits"),
        (OF_TODAY.replace("0c0d", "0d0c"), "line 1 has a cluster secret with an invalid checksum"),
        ("hunter2", "line 1 is not a cluster secret"),
        (OF_TODAY.removeprefix("objstore-cluster-"), "line 1 is not a cluster secret"),
        (OF_TODAY.replace("0a", "\u0660a"), "line 1 is not a cluster secret"),
        ("\n".join(new_secret(bytes([n]) * 32).text for n in range(5)), "contains 5 secrets"),
    ],
)
def test_damaged_secret_is_reported_without_revealing_it(text, why) -> None:
    with pytest.raises(ValueError, match=why) as refused:
        read_secrets(text)
    assert "0001020304" not in str(refused.value)


def test_repr_does_not_show_a_secret() -> None:
    assert "\\x01" not in repr(new_secret(VALUE))
    with pytest.raises(ValueError, match="32 bytes"):
        new_secret(b"short")
